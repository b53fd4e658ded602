package maintain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// problemAt returns the error for a server that could not be joined at an address.
func problemAt(address string, err error) error {
	return fmt.Errorf("%s: %w%s", show.Line(address), err, show.WrongPort(address, show.GossipPort))
}

// errWrongKey is the kind of error for a wrong gossip key or gossip port, which no retry can fix.
var errWrongKey = fmt.Errorf("%w: wrong gossip key", nomad.ErrJoinFailed)

// wrongKeyPhrases identifies Serf's messages about a wrong gossip key. A single word would not do,
// because a message can also contain a host name such as s4.crypto.internal.
var wrongKeyPhrases = []string{"is encrypted", "not encrypted", "encryption version", "could decrypt", "cannot decrypt", "to decrypt"}

// joinFailure explains a message of Serf, which has the form
// "1 error occurred: * failed to join ADDRESS: REASON".
func joinFailure(response *nomad.APIError, address string) error {
	_, item, _ := strings.Cut(response.Message, "* ")
	reason := strings.TrimSpace(strings.TrimPrefix(cmp.Or(item, response.Message), "failed to join "+address+": "))
	has := func(phrase string) bool { return strings.Contains(strings.ToLower(reason), phrase) }
	switch {
	case has("remote state is not encrypted"):
		// Serf gives this message for any unencrypted response, even one from the HTTP port.
		return refuse(errWrongKey, "the server has a different gossip key, or this is not its gossip port; "+
			"check server.encrypt and the port: %s", reason)
	case slices.ContainsFunc(wrongKeyPhrases, has):
		return refuse(errWrongKey, "the server has a different gossip key; check server.encrypt: %s", reason)
	}
	return refuse(nomad.ErrJoinFailed, "%s", reason)
}
