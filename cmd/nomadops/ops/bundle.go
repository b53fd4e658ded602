package ops

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

func bundle() *cli.Command {
	return command("bundle", nomad.DefaultTimeout, nil, writeBundle,
		stringFlag("o", "the new `file` to write, or - for standard output\n(default nomad-debug-<time>.tar.gz)", ""),
		listFlag(serverNames, "the `names` of servers, or leader, all or none", "all"),
		listFlag(nodeNames, "the names or `IDs` of client nodes, the beginnings of IDs, or all"),
		boolFlag("direct", "deprecated: each agent is asked itself if it responds"),
		sinceFlag("include stored logs up to this `age`, or since a time such as 14:30;\n0 for none", "1h"),
		durationFlag("duration", "record logs for this `time`; 0 for no logs", 10*time.Second, 0),
		levelFlag("debug"),
		durationFlag("pprof-duration", "record CPU profiles for this `time`, in seconds; 0 for none", time.Second, 0),
		intFlag("max-size", "the largest total size in `MiB`, before compression", 256, 1))
}

func writeBundle(ctx context.Context, c *call) error {
	defer c.act()()
	name := "nomad-debug-" + time.Now().UTC().Format("2006-01-02-150405Z")
	file := cmp.Or(c.String("o"), name+".tar.gz")
	if isStandardOutput(file) {
		file = "-"
	}
	limit := int64(c.Int("max-size")) << 20
	for i, client := range c.clients {
		larger, err := client.With(nomad.WithMaxResponseSize(limit))
		if err != nil {
			return err
		}
		c.clients[i] = larger
	}
	seen, err := c.lookFor(ctx, c.StringSlice("server-id"))
	if err != nil {
		return err
	}
	agent := c.agentFor(seen, "")
	b := &collection{call: c, seen: seen, agent: agent, name: name}
	b.since, _ = startOf(c.String("since"))
	m := &manifest{File: filepath.Base(file), Version: c.Root().Version, Created: time.Now().UTC(), Address: agent.Address(), Direct: true,
		Since: b.since.UTC(), Duration: c.Duration("duration").String(), Level: c.String("log-level"), Problems: map[string][]string{},
		Notes: map[string][]string{}}
	b.left.Store(limit)
	err = c.create(file, false, func(w io.Writer) error {
		zip := gzip.NewWriter(io.MultiWriter(w, (*counter)(&m.Size)))
		b.archive = tar.NewWriter(zip)
		if err := b.collect(ctx, m); err != nil {
			return err
		}
		return cmp.Or(b.archive.Close(), zip.Close())
	})
	if err != nil {
		return err
	}
	for _, line := range lines(m.Notes, ": ") {
		c.note("%s", line)
	}
	c.result(m, fmt.Sprintf("%s: %d bytes from %s", m.File, m.Size, plural(len(m.Agents)-1, "agent")), lines(m.Problems, ": ")...)
	return failure(!m.Complete)
}

// counter counts what is written.
type counter int64

func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}
