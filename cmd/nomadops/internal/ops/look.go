package ops

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/survey"
)

// addressAdvice tells an operator what to do if a server cannot be reached at its guessed address.
const addressAdvice = "list all servers in -address, or set their HTTP port with -port"

// rulesOutAddress reports whether package survey has found that addressAdvice would not help. err is
// a RegionServer.NotChecked.
func rulesOutAddress(err error) bool {
	var cause interface{ RulesOutAddress() bool }
	return errors.As(err, &cause) && cause.RulesOutAddress()
}

// lookOptions returns the options for package survey that follow from the common flags, followed by
// the given options.
func (conn *connection) lookOptions(more ...survey.Option) []survey.Option {
	options := []survey.Option{
		survey.WithTimeout(conn.timeout),
		survey.WithPort(conn.port),
	}
	if conn.region != "" {
		options = append(options, survey.WithRegions(conn.region))
	}
	if conn.https {
		options = append(options, survey.WithHTTPS())
	}
	if conn.demo != nil {
		// Simulated servers share an IP address and have different ports, so no guess could find them.
		address := func(member nomad.Member) string { return conn.demo.URL(member.Name) }
		options = append(options, survey.WithAddress(address))
	}
	return append(options, more...)
}

// look calls survey.Look for the regions that the subcommand covers. If the context ends, it returns
// the partial result together with the error.
func (conn *connection) look(ctx context.Context, options ...survey.Option) (*survey.Cluster, error) {
	return survey.Look(ctx, conn.clients, conn.lookOptions(options...)...)
}

// quickLook is like look, but does not wait for the leaders' health reports, which take seconds. It
// contacts only the servers for which shouldAsk returns true.
func (conn *connection) quickLook(ctx context.Context, shouldAsk func(nomad.Member) bool, options ...survey.Option) (*survey.Cluster, error) {
	return conn.look(ctx, append(options, survey.WithPatience(0), survey.WithServers(shouldAsk))...)
}

func everyServer(nomad.Member) bool { return true }
func noServer(nomad.Member) bool    { return false }

// checkingAll returns the option for the value of -all-checked.
func checkingAll(allChecked bool) survey.Option {
	return surveyopts.NewOption(func(s *surveyopts.Settings) error {
		s.AcceptsUnchecked = !allChecked
		s.AcceptsUncheckedJoins = !allChecked
		return nil
	})
}

// allRegions makes a look cover every region, even if -region is set.
func allRegions() survey.Option { return survey.WithRegions() }

// clientFor returns a client for the agent that is best suited to answer requests about a region. If
// region is empty, it picks among the agents at -address, and requests go to the region of -region.
func (conn *connection) clientFor(cluster *survey.Cluster, region string) *nomad.Client {
	agent := cluster.Agent(region)
	client, err := agent.With(nomad.WithRetries(1), nomad.WithRegion(cmp.Or(region, conn.region)))
	if err != nil {
		// The name of the region comes from the gossip pool, and the library may reject it.
		return agent
	}
	return client
}

// bestClient returns a client for the agent at -address that has the best view of the cluster. If no
// agent lists the members in time, for example because the token may not read them, it returns the
// first client, and the caller's own request will show what is wrong.
func (conn *connection) bestClient(ctx context.Context) *nomad.Client {
	ctx, cancel := context.WithTimeout(ctx, min(2*time.Second, conn.timeout/5))
	defer cancel()
	cluster, _ := conn.quickLook(ctx, noServer, allRegions())
	if cluster == nil {
		return conn.clients[0]
	}
	return conn.clientFor(cluster, "")
}

// listingAll returns a copy of first that lists the addresses of all agents at -address, with its own
// before the others. It returns first itself if the library cannot list them together.
func (conn *connection) listingAll(first *nomad.Client) *nomad.Client {
	addresses := []string{first.Address()}
	for _, client := range conn.clients {
		if client.Address() != first.Address() {
			addresses = append(addresses, client.Address())
		}
	}
	all, err := first.With(nomad.WithAddresses(addresses...))
	if err != nil {
		return first
	}
	return all
}

// covers reports whether the subcommand covers a region.
func (conn *connection) covers(region string) bool {
	return conn.region == "" || conn.region == region
}

// allServers returns the servers of all regions of a cluster.
func allServers(cluster *survey.Cluster) []survey.RegionServer {
	var servers []survey.RegionServer
	for _, region := range cluster.Regions {
		servers = append(servers, region.Servers...)
	}
	return servers
}

// responsesByName returns each server's own responses, indexed by the server's name.
func responsesByName(report *survey.Report) map[string]survey.Server {
	responses := map[string]survey.Server{}
	for _, server := range report.Servers {
		responses[server.Member.Name] = server
	}
	return responses
}

// whyUnreachable explains why a server could not be queried at its own address. It mentions that
// the address was guessed, unless there is other evidence that the server is down or that the address
// is not the cause.
func whyUnreachable(server survey.RegionServer) string {
	switch {
	case rulesOutAddress(server.NotChecked):
		return "cannot be queried: " + errorText(server.NotChecked)
	case server.Guessed && errors.Is(server.Err, nomad.ErrInvalidResponse):
		// Another agent or another program has responded, and NotChecked says which in a few words.
		return "cannot be queried: " + errorText(server.NotChecked) + "; its address was guessed, so " + addressAdvice
	case server.Guessed && server.Responds == survey.Unknown:
		return "cannot be queried at its guessed address: " + explainBriefly(server.Err) + "; " + addressAdvice
	case server.Responds == survey.No && isTimeout(server.Err):
		return errNoDirectResponse.Error()
	case server.Responds == survey.No && server.CertificateEnd.IsZero():
		return "does not respond: " + explainBriefly(server.Err)
	}
	return "cannot be queried: " + explainBriefly(server.Err)
}
