package maintain

// This file words what to do about root keys that differ or are missing. Both Replace and Restart
// give this advice, so it speaks of "the roll" unless there is a spare, which only Replace has.

import (
	"fmt"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// adviceForOtherKeys says what to do about the servers whose root keys differ from the reference's.
// It blames the spare only if no other server differs, because an earlier roll can have left a bad one.
func (s stage) adviceForOtherKeys(differing []nomad.Member) string {
	if first := differing[0]; len(differing) == 1 && !s.isOld(first) && s.mayBeSpare(first) {
		return "stop and remove the new server, empty the data directory in its image, and run Replace again"
	}
	return "a used image or an earlier roll can be the cause, so stop neither until you know which one has the region's data; " +
		"then stop and remove the other; " + s.adviceAfterRemoval()
}

// adviceForMissingKey says what to do about a root key that only some servers report as missing.
// The others may have lost it too, because Nomad 1.6 does not report that.
func adviceForMissingKey(id string) string {
	return "look for keyring errors in its log, and run the roll again once it has the key; " +
		"only if the key never arrives, the region may have lost it: " + adviceForLostKey(id)
}

// adviceForLostKey says how to mend a region that has lost a root key. The copy comes first because
// an earlier roll can have left the other keys only in memory. The key service comes next, because a
// key that no server can decrypt looks like a lost one, and has no file from Nomad 1.9 on.
func adviceForLostKey(id string) string {
	return fmt.Sprintf("(1) copy the variables elsewhere before you restart any server; "+
		"(2) if the servers have or had a keyring block, restore that block and the access to its key service, and restart one server; "+
		"if a server or a backup has the key's file, put it into server/keystore in one server's data directory, and restart that server; "+
		"only if neither is possible, give up the variables that this key has encrypted, and remove it with a management token: "+
		"nomad operator root keyring remove %s (from Nomad 1.9.5 on with -force before the ID; if the key is active, rotate first); "+
		"(3) wait until one leader has led for ten more minutes; "+
		"(4) run the roll again", show.Operand(id))
}
