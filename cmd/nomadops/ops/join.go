package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

func join() *cli.Command {
	c := command("join", 2*time.Minute, nil, joinAll,
		everyFlag("try again at this `interval`", time.Second),
		intFlag("expect", "wait until this `number` of members is alive, including earlier ones", 0, 0))
	c.ArgsUsage = "[flags] [gossip address ...]"
	return c
}

func joinAll(ctx context.Context, c *call) error {
	addresses := c.Args().Slice()
	switch {
	case c.demo != nil && len(addresses) > 0:
		return errors.New("-demo and addresses exclude each other")
	case c.demo == nil && len(addresses) == 0 && c.Int("expect") == 0:
		return errors.New("want addresses to join, or -expect to wait for members (see -h)")
	case c.demo != nil:
		late := c.demo.AddServer("server-7", nomadtest.Unjoined())
		addresses = []string{c.demo.Agent("server-2").SerfAddr(), late.SerfAddr()}
		late.Stop()
		defer time.AfterFunc(1500*time.Millisecond, late.Start).Stop()
	}
	server := c.bestAgent(ctx)
	limited, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
	defer cancel()
	var members *nomad.Members // and why not all is joined, as of the last attempt that ended
	var problems []string
	for said := map[string]bool{}; ; {
		now, why, hopeless, err := c.attempt(limited, server, addresses, said)
		if err == nil {
			members, problems = now, why
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil && (members == nil || limited.Err() == nil):
			return err
		case err == nil && len(problems) == 0:
			c.showMembers(members, fmt.Sprintf("all is joined: %s alive, and there is a leader", plural(alive(members), "member")))
			return nil
		case hopeless || limited.Err() != nil:
			c.showMembers(members, "not joined", problems...)
			return failure(true)
		}
		pause(limited, c.Duration("every"))
	}
}

// attempt joins the addresses one by one, because of several an agent reports only how many it joined. Who can be joined is
// alive. It is hopeless to go on if a server has another gossip key. Each problem is printed as soon as it is
// known, and said has what earlier attempts have printed.
func (c *call) attempt(ctx context.Context, server *nomad.Client, addresses []string, said map[string]bool) (
	members *nomad.Members, problems []string, hopeless bool, err error) {
	say := func(text string) {
		if !said[text] {
			c.note("%s", text)
		}
		said[text] = true
	}
	notYet := func(problem string) {
		say("not yet: " + problem)
		problems = append(problems, problem)
	}
	var asked []string
	for _, address := range addresses {
		result, err := server.Agent.Join(ctx, address)
		var response *nomad.APIError
		switch {
		case errors.Is(err, nomad.ErrJoinFailed) && errors.As(err, &response):
			_, why, _ := strings.Cut(response.Message, "* ")
			why = strings.TrimSpace(strings.TrimPrefix(cmp.Or(why, response.Message), "failed to join "+address+": "))
			if strings.Contains(why, "crypt") { // encrypted, decrypt, encryption
				hopeless, why = true, "it has another gossip key: "+why
			}
			notYet(address + ": " + why)
		case err != nil:
			return nil, nil, false, err
		default:
			asked = append(asked, address)
			if result.Warning != "" {
				say(result.Warning)
			}
		}
	}
	if members, err = server.Agent.Members(ctx); err != nil {
		return nil, nil, false, err
	}
	for _, address := range asked { // The pool can refuse one whose name another server has, also a dead one.
		if err := isMember(ctx, members, address); err != nil {
			notYet(address + ": " + err.Error())
		} else {
			say("joined " + address)
		}
	}
	if n, want := alive(members), c.Int("expect"); n < want {
		notYet(fmt.Sprintf("%d of %d members are alive", n, want))
	}
	if len(problems) == 0 {
		_, err := server.Status.Leader(ctx)
		switch {
		case errors.Is(err, nomad.ErrNoLeader):
			notYet("there is no leader")
		case err != nil && ctx.Err() != nil && said["not yet: there is no leader"]: // The agent was waiting for one again.
			problems = append(problems, "there is no leader")
		case err != nil:
			notYet("no leader responds: " + brief(err))
		}
	}
	return members, problems, hopeless, nil
}

// isMember returns why no alive member is at an address, which can be a name, and can have a member's name in front.
func isMember(ctx context.Context, members *nomad.Members, address string) error {
	address = address[strings.LastIndex(address, "/")+1:]
	host, port, err := net.SplitHostPort(address)
	if err != nil { // without a port
		host, port = strings.Trim(address, "[]"), ""
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, host) // no request if it is an IP address
	if err != nil {
		return fmt.Errorf("it is unknown whether it is a member: %w", err)
	}
	err = errors.New("it responds, but is no member: another server may have its name, also a dead one")
	for m := range members.All() {
		at := m.SerfAddr()
		if !slices.Contains(ips, at.Addr().String()) || port != "" && port != fmt.Sprint(at.Port()) {
			continue
		}
		if m.Status == nomad.StatusAlive {
			return nil
		}
		err = fmt.Errorf("%s has this address, and is %s", m.Name, m.Status)
	}
	return err
}

func (c *call) showMembers(members *nomad.Members, result string, problems ...string) {
	rows := [][]string{{"NAME", "ADDRESS", "STATUS", "BUILD"}}
	for m := range members.All() {
		rows = append(rows, []string{m.Name, m.SerfAddr().String(), string(m.Status), m.Version()})
		if c.Bool("json") {
			c.json(map[string]any{"name": m.Name, "address": m.SerfAddr().String(), "status": m.Status, "build": m.Version()})
		}
	}
	if c.Bool("json") {
		c.note("%s", strings.Join(append([]string{result}, problems...), "; "))
		return
	}
	c.say(result, problems...)
	fmt.Fprintln(c.out)
	c.table(rows)
}
