// Package maintain changes the servers of a cluster, with the checks that keep its data and its quorum.
//
//   - [Join] adds servers, and refuses to merge two clusters.
//   - [Remove] takes a dead server out of Raft and out of every list of members.
//   - [Restart] restarts the servers of a region one after the other.
//
// This removes a dead server, and then joins a new one. In that order, the new server can have the old
// one's name or address:
//
//	if err := maintain.Remove(ctx, client, "server-3.global"); err != nil {
//		return err
//	}
//	// Start the new server.
//	if err := maintain.Join(ctx, client, []string{"10.0.0.4:4648"}); err != nil {
//		return err
//	}
//
// The methods Join and ForceLeave of nomad.Agent are one request each, and make none of these checks.
//
// No check reserves anything, so run only one of these functions in a region at a time. Give each a
// context with a deadline.
//
// # Options and addresses
//
// The functions take the options of package survey, and one list can serve all three. They ask each
// server at its own HTTP address, which is guessed as [survey.WithAddress] describes, and
// [survey.WithOnWait] logs why they wait. If you can reach only a load balancer, pass
// [survey.WithUncheckedServers]. Join ignores that option, and has [WithUncheckedJoins] instead.
//
// If the servers that the Client lists will be replaced, make it with [nomad.WithDiscovery]. The
// functions then follow the new ones.
package maintain
