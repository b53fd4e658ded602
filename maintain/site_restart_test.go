package maintain_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// refusesSurplus reports whether the Client lists an address too many, and then checks that no roll begins.
func (s *site) refusesSurplus() bool {
	if s.setUp == oneTooMany {
		assert.ErrorContains(s.t, s.roll(30*time.Second, reboot), leaveOut, "Restart")
		assert.Equal(s.t, 0, s.stops, "stopped servers")
	}
	return s.setUp == oneTooMany
}

func TestPlainRoll(t *testing.T) {
	test := func(s *site) {
		if !s.refusesSurplus() {
			require.NoError(s.t, s.roll(5*time.Minute, reboot), "Restart")
			assert.Equal(s.t, s.servers, s.stops, "stopped servers")
		}
	}
	inSetUps(t, "", threeServers, allSetUps, test)
	inSetUps(t, "", grownToFive, []setUp{allServers, oneDiscovers}, test)
}

// The functions of a roll that replaces servers.

func (s *site) oldFirst(old *nomadtest.Agent) error { return s.rebuild(old, s.newIP()) }
func (s *site) inPlace(old *nomadtest.Agent) error  { return s.rebuild(old, s.ipOf(old)) }

func (s *site) rebuild(old *nomadtest.Agent, ip string) error {
	if err := s.remove(old); err != nil {
		return err
	}
	s.boot(ip, nomadtest.Unjoined())
	return s.join(ip)
}

func (s *site) oldFirstJoinsItself(old *nomadtest.Agent) error {
	defer s.boot(s.newIP())
	return s.remove(old)
}

func (s *site) newFirst(old *nomadtest.Agent) error {
	ip := s.newIP()
	s.boot(ip, nomadtest.Unjoined())
	if err := s.join(ip); err != nil {
		return err
	}
	if err := s.gate(); err != nil {
		return err
	}
	return s.remove(old)
}

// replaceAll replaces the servers in their order, so that a Client with one address loses it first.
func (s *site) replaceAll(replace func(*nomadtest.Agent) error) {
	s.old[s.servers-1].TakeLead()
	require.NoError(s.t, s.roll(15*time.Minute, replace), "Restart")
	assert.Equal(s.t, s.servers, s.running(), "running servers")
	assert.Equal(s.t, s.servers, s.stops, "stopped servers")
}

func TestRollReplacesAllServers(t *testing.T) {
	able := []setUp{oneDiscovers, allDiscovers, agentFirst, loadBalancer}
	for _, way := range []struct {
		name    string
		replace func(*site, *nomadtest.Agent) error
	}{
		{"old_first", (*site).oldFirst},
		{"old_first,joins_itself", (*site).oldFirstJoinsItself},
		{"new_first", (*site).newFirst},
	} {
		test := func(s *site) { s.replaceAll(func(a *nomadtest.Agent) error { return way.replace(s, a) }) }
		inSetUps(t, way.name, threeServers, able, test)

		// These Clients get as far as the last server that they list.
		inSetUps(t, way.name, threeServers, []setUp{oneServer, allServers}, func(s *site) {
			assert.ErrorContains(s.t, s.roll(5*time.Minute, func(a *nomadtest.Agent) error { return way.replace(s, a) }), useDiscovery, "Restart")
			assert.Equal(s.t, s.servers, s.stops, "stopped servers")
		})
	}
	inSetUps(t, "old_first,joins_itself", fiveServers, able[:2], func(s *site) { s.replaceAll(s.oldFirstJoinsItself) })
	// Only the checks of Restart keep discovery up to date.
	for _, z := range []size{threeServers, grownToFive} {
		inSetUps(t, "by_another_Client", z, able[:3], func(s *site) {
			s.replaceAll(func(a *nomadtest.Agent) error {
				s.retire(a)
				s.boot(s.newIP())
				return nil
			})
		})
	}
	inSetUps(t, "in_place", threeServers, append(able, allServers), func(s *site) { s.replaceAll(s.inPlace) })
	inSetUps(t, "machine_off", threeServers, able[:2], func(s *site) {
		s.hangs = true
		s.replaceAll(s.oldFirst)
	})
}

// The function destroys and removes a server, and leaves the rest to a machine that never starts.
func TestRollWhoseReplacementsNeverCome(t *testing.T) {
	test := func(s *site) {
		assert.Error(s.t, s.roll(time.Minute, s.remove), "Restart")
		assert.Equal(s.t, 1, s.stops, "stopped servers")

		s.stops = 0
		assert.Error(s.t, s.roll(time.Minute, s.remove), "the second run")
		// If nothing says that there were five, each run can cost a server.
		if mayLose := s.size == grownToFive && !slices.Contains(listings, s.setUp); !mayLose || s.stops > 1 {
			assert.Equal(s.t, 0, s.stops, "stopped servers")
		}
	}
	for _, z := range []size{threeServers, fiveServers, grownToFive} {
		inSetUps(t, "", z, usableSetUps, test)
	}
	inSetUps(t, "the_last_one", grownToFive, []setUp{oneDiscovers, loadBalancer}, func(s *site) {
		assert.ErrorContains(s.t, s.roll(3*time.Minute, func(a *nomadtest.Agent) error {
			if s.stops < s.servers-1 {
				return reboot(a)
			}
			return s.remove(a)
		}), "has 4 of the 5 servers that it had at first", "Restart")
		assert.Equal(s.t, s.servers, s.stops, "stopped servers")
	})
}

// The Client also lists servers of another region, which must not make up for the one that is missing.
func TestRollWithAnotherRegionListed(t *testing.T) {
	for listed := 1; listed <= 3; listed++ {
		inSetUps(t, fmt.Sprint(listed, "_of_eu"), grownToFive, listOnly, func(s *site) {
			s.connect(slices.Concat(s.old, s.addRegion(threeServers)[:listed])...)
			for range 3 {
				assert.ErrorContains(s.t, s.roll(20*time.Second, s.remove), leaveOut)
			}
			assert.Equal(s.t, 1, s.stops, "stopped servers")
		})
	}
}

func TestRollInShrunkRegion(t *testing.T) {
	inSetUps(t, "to_three", fiveServers, allSetUps, func(s *site) {
		s.retire(s.old[3:]...)
		if s.connect(s.old[:3]...); !s.refusesSurplus() {
			require.NoError(s.t, s.roll(5*time.Minute, reboot), "Restart")
			assert.Equal(s.t, 3, s.stops, "stopped servers")
		}
	})
	inSetUps(t, "to_three,still_listed", grownToFive, listings, func(s *site) {
		s.retire(s.old[3:]...)
		assert.ErrorContains(s.t, s.roll(30*time.Second, reboot), leaveOut, "Restart")
		assert.Equal(s.t, 0, s.stops, "stopped servers")
	})
	inSetUps(t, "to_four", fiveServers, []setUp{oneServer, allServers}, func(s *site) {
		s.retire(s.old[4])
		s.connect(s.old[:4]...)
		assert.ErrorIs(s.t, s.roll(5*time.Minute, reboot), nomad.ErrConflict)
		assert.Equal(s.t, 0, s.stops, "stopped servers")
	})
	inSetUps(t, "to_four", grownToFive, []setUp{oneServer, allServers}, func(s *site) {
		s.retire(s.old[4])
		s.connect(s.old[:4]...)
		require.NoError(s.t, s.roll(5*time.Minute, reboot), "Restart")
		assert.Equal(s.t, 4, s.stops, "stopped servers")
	})
}
