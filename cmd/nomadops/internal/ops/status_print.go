package ops

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// A serverRow is a row in the table of servers, and also the object that -json prints for a server.
// A pointer is nil if the value is unknown.
type serverRow struct {
	Name            string             `json:"name"`
	Address         netip.Addr         `json:"address"`
	Port            uint16             `json:"port"`
	Status          nomad.MemberStatus `json:"status"`
	Leader          *bool              `json:"leader"`
	RaftVersion     string             `json:"raft_version"`
	Build           string             `json:"build"`
	Datacenter      string             `json:"datacenter"`
	Region          string             `json:"region"`
	Voter           *bool              `json:"voter,omitempty"`
	Healthy         *bool              `json:"healthy,omitempty"`
	LastContact     string             `json:"last_contact,omitempty"`
	RegionTolerance *int               `json:"failure_tolerance,omitempty"`
	Problem         string             `json:"problem,omitempty"`
}

var serverColumns = []column[serverRow]{
	{heading: "NAME", cell: func(r serverRow) string { return r.Name }},
	{heading: "ADDRESS", cell: func(r serverRow) string { return netip.AddrPortFrom(r.Address, r.Port).String() }},
	{heading: "STATUS", cell: func(r serverRow) string { return string(r.Status) }},
	{heading: "LEADER", cell: func(r serverRow) string { return boolCell(r.Leader) }},
	{heading: "BUILD", cell: func(r serverRow) string { return r.Build }},
	{heading: "DATACENTER", cell: func(r serverRow) string { return r.Datacenter }, optional: true},
	{heading: "REGION", cell: func(r serverRow) string { return r.Region }, optional: true},
	{heading: "VOTER", cell: func(r serverRow) string { return boolCell(r.Voter) }},
	{heading: "HEALTHY", cell: func(r serverRow) string { return boolCell(r.Healthy) }},
	{heading: "CONTACT", cell: func(r serverRow) string { return cmp.Or(r.LastContact, "-") }, optional: true},
}

func boolCell(value *bool) string {
	if value == nil {
		return "-"
	}
	return strconv.FormatBool(*value)
}

func newServerRow(region *survey.Region, server survey.RegionServer) serverRow {
	member := server.Member
	row := serverRow{
		Name:            member.Name,
		Address:         member.Addr,
		Port:            member.Port,
		Status:          member.Status,
		RaftVersion:     member.Tags["raft_vsn"],
		Build:           member.Version(),
		Datacenter:      member.Datacenter(),
		Region:          member.Region(),
		RegionTolerance: region.FailureTolerance,
		Problem:         server.Problem,
	}
	if region.HasLeader != survey.Unknown {
		row.Leader = new(member.Name == region.Leader)
	}
	if region.FailureTolerance != nil {
		row.Voter = &server.Voter
		row.Healthy = &server.Healthy
	}
	// The leader keeps reporting the last value of a dead server, which would look like a recent
	// contact.
	if server.InRaft && member.Status == nomad.StatusAlive {
		row.LastContact = show.Duration(server.LastContact)
	}
	return row
}

// printRegions prints a summary of each region, beginning with the one that has the most problems,
// and then the table of servers. nodeRemarks maps the name of a region to a line about its nodes.
func printRegions(out *printer, regions []*survey.Region, nodeRemarks map[string]string, opts statusOptions) {
	worstFirst := func(a, b *survey.Region) int { return countProblems(b) - countProblems(a) }
	for _, region := range slices.SortedStableFunc(slices.Values(regions), worstFirst) {
		if !opts.quiet || countProblems(region) > 0 {
			printSummary(out, region, nodeRemarks[region.Name])
		}
	}
	if opts.quiet {
		return
	}
	var rows []serverRow
	for _, region := range regions {
		for _, server := range region.Servers {
			switch {
			case opts.lists(server):
				rows = append(rows, newServerRow(region, server))
			case out.json && server.Problem != "":
				// Without the server's object, nothing else would explain the exit code.
				out.note("%s %s", show.Line(server.Member.Name), server.Problem)
			}
		}
	}
	if !out.json {
		printTable(out, serverColumns, rows)
		return
	}
	for _, row := range rows {
		out.printJSON(row)
	}
}

// printSummary prints the headline of a region, followed by its problems and by remarks, which do
// not affect the exit code. With -json, it prints only what the servers' objects do not contain, and
// prints that to standard error.
func printSummary(out *printer, region *survey.Region, nodeRemark string) {
	var problems []string
	for _, problem := range region.Problems {
		isInHeadline := region.HasLeader == survey.No && errors.Is(problem, nomad.ErrNoLeader)
		if !isInHeadline || out.json { // -json prints no headline.
			problems = append(problems, explainBriefly(problem))
		}
	}
	remarks := notChecked(region)
	if nodeRemark != "" {
		remarks = append(remarks, nodeRemark)
	}
	if out.json {
		for _, line := range slices.Concat(problems, remarks) {
			out.note("%s: %s", region.Name, line)
		}
		return
	}
	out.printText(headline(region), slices.Concat(problems, serverProblems(region), remarks)...)
}

// headline returns the first line about a region, which names its leader and says how many of its
// servers are alive, and whether that rests on gossip or on the leader's report.
func headline(region *survey.Region) string {
	alive, unchecked := 0, 0
	onlyGossip := region.FailureTolerance == nil
	for _, server := range region.Servers {
		if server.Member.Status == nomad.StatusAlive {
			alive++
		}
		if server.Healthy && server.Problem == "" && server.NotChecked != nil {
			unchecked++
		}
		if server.Responds == survey.No {
			onlyGossip = false
		}
	}
	line := fmt.Sprintf("%s; %d of %s alive", region, alive, plural(len(region.Servers), "server"))
	if onlyGossip {
		line += " according to gossip, which can lag by 40 s"
	} else if unchecked > 0 {
		line += fmt.Sprintf(", %d of them only according to the leader", unchecked)
	}
	return line
}

// serverProblems returns a line for each distinct problem of a region's servers.
func serverProblems(region *survey.Region) []string {
	problems := namesByMessage{}
	guessMayBeWrong := false
	for _, server := range region.Servers {
		if server.Problem != "" {
			problems.add(server.Problem, show.Line(server.Member.Name))
		}
		isUnconfirmed := server.Guessed && server.Responds == survey.Unknown
		if server.Member.Status == nomad.StatusAlive && isUnconfirmed && !rulesOutAddress(server.NotChecked) {
			guessMayBeWrong = true
		}
	}
	lines := problems.lines(" ")
	// With a leader, its report covers the servers that could not be reached.
	if guessMayBeWrong && region.HasLeader != survey.Yes {
		lines = append(lines, "if a guessed address is wrong, "+addressAdvice)
	}
	return lines
}

// notChecked returns lines that name every server which has no known problem, but could not be checked
// at its own address. No name is left out, because the operator may have to check each one by hand.
func notChecked(region *survey.Region) []string {
	servers := namesByMessage{}
	addressMayBeWrong := false
	for _, server := range region.Servers {
		if server.Problem == "" && server.NotChecked != nil {
			servers.add(errorText(server.NotChecked), server.Member.Name)
			addressMayBeWrong = addressMayBeWrong || !rulesOutAddress(server.NotChecked)
		}
	}
	var lines []string
	for _, reason := range slices.Sorted(maps.Keys(servers)) {
		lines = append(lines, "not checked: "+strings.Join(servers[reason], ", ")+": "+reason)
	}
	if !addressMayBeWrong {
		return lines
	}
	return append(lines, "to check the health, gossip and certificate of each server, "+addressAdvice)
}
