package maintain

// This file asks the servers of a region for their root keys, and compares them. Replace does that
// whenever it is safe to stop a server, and Restart too once a server has a new ID. Restart passes a
// stage without old servers, so no server is exempt there.
//
// Raft takes another cluster's log for its own if the indexes and terms agree. A server that has
// started with such a log passes every other check, and only its root keys give it away. The same
// requests show whether the region has lost a key.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

const (
	// keysWait limits the requests for root keys, during which the last check grows old.
	keysWait = 5 * time.Second

	// keysPause is the time between two rounds of requests while the servers' keys differ.
	keysPause = keysWait / 10
)

var errKeysUnsettled = errors.New("the servers have not listed the same root keys yet")

// A keyList is what a server has reported about its root keys. It is zero if it has reported nothing.
//
// A key has an entry in the Raft log, and secret material that can be missing although the entry is there.
type keyList struct {
	ids     []string // ids has the sorted IDs of the server's entries, or is nil if it has not listed them.
	missing string   // missing is the ID of an entry whose material the server says that it lacks.
}

// A rootKey is an element of either list of root keys. One calls the ID kid, and the other KeyID.
type rootKey struct{ Kid, KeyID, State string }

// A keyLister asks the servers of a region for their root keys, and remembers a difference from one
// check to the next.
type keyLister struct {
	client *nomad.Client

	// unsettledKeys has each server's root keys while they differ and that is no conflict yet.
	unsettledKeys map[string]keyList
}

// listKeys asks all servers of a stage at once for their root keys, and returns them by the servers'
// names. It asks again while they differ, because a key is not added or deleted on all servers at the
// same moment. The error is a reason for waiting. previous is the reason with which the previous
// check has ended, or nil.
func (k *keyLister) listKeys(ctx context.Context, s stage, previous error) (map[string]keyList, error) {
	limited, cancel := context.WithTimeout(nomad.FailFast(ctx), keysWait)
	defer cancel()
	s.rootKeys = map[string]keyList{}
	lists := make([]keyList, len(s.servers))
	reasons := make([]error, len(s.servers))
	for limited.Err() == nil {
		wait.Concurrently(len(lists), len(lists), func(i int) { reasons[i] = k.updateKeys(limited, s.servers[i], &lists[i]) })
		for i, server := range s.servers {
			s.rootKeys[server.Member.Name] = lists[i]
		}
		if s.checkKeys() == nil {
			return s.rootKeys, cmp.Or(cmp.Or(reasons...), k.settleKeys(s))
		}
		wait.Sleep(limited, keysPause)
	}
	// A slow server can apply an ordinary rotation later than keysWait allows, so a difference counts
	// only if the previous check has shown one too.
	isConfirmed := errors.Is(previous, errKeysUnsettled)
	if !isConfirmed || ctx.Err() != nil {
		k.unsettledKeys = k.latestKeys(s)
		return nil, errKeysUnsettled
	}
	return s.rootKeys, nil
}

// settleKeys ends the wait for an earlier difference, given a stage whose keys agree. It returns a
// reason for waiting if they agree only because a server has reported nothing this time.
func (k *keyLister) settleKeys(s stage) error {
	s.rootKeys = k.latestKeys(s)
	if s.checkKeys() != nil {
		return errKeysUnsettled
	}
	k.unsettledKeys = nil
	return nil
}

// latestKeys returns the root keys of a stage. For a server that has reported nothing there, it
// takes those of the check that is still unsettled.
func (k *keyLister) latestKeys(s stage) map[string]keyList {
	latest := map[string]keyList{}
	for name, list := range s.rootKeys {
		if list.ids == nil && list.missing == "" {
			list = k.unsettledKeys[name]
		}
		latest[name] = list
	}
	return latest
}

// updateKeys asks a server at its own address, and adds the response to its list. A request that fails
// changes nothing, or the end of keysWait would make a difference disappear. The error is a reason for
// waiting.
func (k *keyLister) updateKeys(ctx context.Context, server survey.RegionServer, list *keyList) error {
	if server.NotChecked != nil {
		return nil
	}
	direct, err := survey.Direct(k.client, server.Address, nomad.RoleServer, server.Member.Region())
	if err != nil {
		return err
	}
	what := "the root keys of " + show.Line(server.Member.Name)
	stale := url.Values{"stale": {"true"}} // Otherwise the server would pass the request on to the leader.

	var public struct{ Keys []rootKey }
	_, err = direct.Do(ctx, &nomad.Request{Path: "/.well-known/jwks.json", Query: stale}, &public)
	switch missing := missingKey(err); {
	case err == nil && public.Keys != nil:
		*list = keyList{ids: keyIDs(public.Keys)}
		return nil
	case missing != "":
		list.missing = missing
	case isUnanswered(err):
		// The other list is no substitute, because it does not show whether material is missing.
		return whyUnlisted(what, err)
	}

	// Nomad 1.6 has only this list. Some later versions show it only to a management token.
	var entries []rootKey
	_, err = direct.Do(ctx, &nomad.Request{Path: "/v1/operator/keyring/keys", Query: stale}, &entries)
	if err == nil && entries != nil {
		list.ids = keyIDs(entries)
	}
	return whyUnlisted(what, err)
}

// missingKey returns the ID of the key that a server says in an error that it lacks, or "".
func missingKey(err error) string {
	response, ok := errors.AsType[*nomad.APIError](err)
	if !ok {
		return ""
	}
	_, rest, _ := strings.Cut(response.Message, `no such key "`)
	id, _, _ := strings.Cut(rest, `"`)
	return id
}

// keyIDs returns the sorted IDs of some keys, and never nil. It leaves out deprecated keys, which only
// one of the two lists has.
func keyIDs(keys []rootKey) []string {
	ids := []string{}
	for _, key := range keys {
		if key.State != "deprecated" {
			ids = append(ids, cmp.Or(key.Kid, key.KeyID))
		}
	}
	slices.Sort(ids)
	return ids
}

// checkKeys returns an error unless the servers have the same root keys, and the material of each.
// A server that has reported nothing passes. So does the first old one, because a missing key can
// be the very reason why it is replaced.
func (s stage) checkKeys() error {
	var staying []nomad.Member
	for _, server := range s.servers {
		if !s.goesNext(server.Member) {
			staying = append(staying, server.Member)
		}
	}
	return cmp.Or(s.findOtherKeys(staying), s.findMissingKey(staying))
}

// findOtherKeys returns an error if one of the given servers has other root keys than the
// reference. That is the first server which has listed its keys, and an old one if possible.
func (s stage) findOtherKeys(servers []nomad.Member) error {
	candidates := slices.Concat(s.old, servers)
	i := slices.IndexFunc(candidates, func(m nomad.Member) bool { return s.rootKeys[m.Name].ids != nil })
	if i < 0 {
		return nil
	}
	reference := candidates[i]
	var differing []nomad.Member
	for _, server := range servers {
		if s.rootKeys[server.Name].contradicts(s.rootKeys[reference.Name]) {
			differing = append(differing, server)
		}
	}
	if len(differing) == 0 {
		return nil
	}
	return refuse(nomad.ErrConflict, "%s and %s have different root keys, so one has started with another cluster's data; %s",
		show.Line(differing[0].Name), show.Line(reference.Name), s.adviceForOtherKeys(differing))
}

// findMissingKey returns an error if one of the given servers lacks the material of a root key,
// even of a retired one. From Nomad 1.9 on, a key that the region has lost stops the move of older
// keys into Raft for good, and new servers then keep those only in memory.
func (s stage) findMissingKey(servers []nomad.Member) error {
	i := slices.IndexFunc(servers, func(m nomad.Member) bool { return s.rootKeys[m.Name].missing != "" })
	if i < 0 {
		return nil
	}
	id := s.rootKeys[servers[i].Name].missing
	problem := fmt.Sprintf("%s lacks a root key (%s)", show.Line(servers[i].Name), show.Line(id))
	if !s.hasLostKey() {
		return fmt.Errorf("%s; %s", problem, adviceForMissingKey(id))
	}
	// This needs a person, because an unattended retry could begin just after the key's removal,
	// before the leader has moved the older keys into Raft.
	return refuse(nomad.ErrConflict, "%s, and so do other servers, so a roll could lose all variables; %s", problem, adviceForLostKey(id))
}

// hasLostKey reports whether all servers that have reported anything lack a root key. One alone
// does not speak for the region, because the others may have the key and only refuse the request.
func (s stage) hasLostKey() bool {
	lacking := 0
	for _, list := range s.rootKeys {
		switch {
		case list.missing != "":
			lacking++
		case list.ids != nil:
			return false
		}
	}
	return lacking > 1
}

// contradicts reports whether a server has shown other entries than those in wanted. One too many is
// enough, because it has displaced an entry of the region's log.
func (l keyList) contradicts(wanted keyList) bool {
	if l.missing != "" && !slices.Contains(wanted.ids, l.missing) {
		return true
	}
	return l.ids != nil && !slices.Equal(l.ids, wanted.ids)
}
