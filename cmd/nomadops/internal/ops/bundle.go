package ops

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

// bundleOptions holds the flags of nomadops bundle.
type bundleOptions struct {
	commonOptions
	outputPath  string
	serverIDs   []string
	nodeIDs     []string
	logDuration time.Duration
	logLevel    string
	service     string
	cpuDuration time.Duration
	maxSizeMiB  int

	// since is the zero time if no stored logs are wanted.
	since time.Time

	// hasSince is set if the operator gave -since, so that since is not just the default.
	hasSince bool
}

func newBundleCommand(prog *program) *cli.Command {
	var opts bundleOptions
	return newCommand(prog, subcommand{
		name:           "bundle",
		defaultTimeout: nomad.DefaultTimeout,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runBundle(ctx, opts, conn, out)
		},
	})
}

func (opts *bundleOptions) bindFlags(f *flagSet, common commonFlags) {
	f.string(&opts.outputPath, "o", "",
		"the new `file` to write, or - for standard output\n(default nomad-debug-<time>.tar.gz)")
	f.list(&opts.serverIDs, "server-id", "the `names` of servers, or leader, all or none", "all")
	f.list(&opts.nodeIDs, "node-id", "the names or `IDs` of client nodes, the beginnings of IDs, or all")
	since := f.since(&opts.since, "1h",
		"include stored logs up to this `age`, or since a time such as 14:30;\n0 for none")
	service := f.string(&opts.service, "service", "", "read stored logs from the journal of this systemd `service`")
	f.duration(&opts.logDuration, "duration", 10*time.Second, 0, "record logs for this `time`; 0 for no logs")
	level := f.logLevel(&opts.logLevel, "debug")
	f.duration(&opts.cpuDuration, "pprof-duration", time.Second, 0,
		"record CPU profiles for this `time`, in seconds; 0 for none")
	f.int(&opts.maxSizeMiB, "max-size", 256, 1, "the largest total size in `MiB`, before compression")

	f.afterParse(func() error {
		opts.hasSince = since.IsSet()
		if opts.logDuration == 0 {
			f.warnUnused("with -duration 0", level, since, service)
		} else if opts.since.IsZero() {
			f.warnUnused("with -since 0", service)
		}
		if slices.Equal(opts.serverIDs, []string{"none"}) {
			f.warnUnused("with -server-id none", common.port, common.https)
		}
		return nil
	})
}

func runBundle(ctx context.Context, opts bundleOptions, conn *connection, out *printer) error {
	stop := simulateActivity(conn.demo)
	defer stop()
	rootFolder := "nomad-debug-" + time.Now().UTC().Format("2006-01-02-150405Z")
	path := cmp.Or(opts.outputPath, rootFolder+".tar.gz")
	if isStandardOutput(path) {
		path = "-"
	}
	maxSize := int64(opts.maxSizeMiB) << 20
	conn, err := withMaxResponseSize(conn, maxSize)
	if err != nil {
		return err
	}
	cluster, err := warmUp(ctx, conn, out, func() (*survey.Cluster, error) {
		return lookForServers(ctx, conn, opts.serverIDs)
	})
	if err != nil {
		return err
	}

	b := &bundler{
		opts:       opts,
		conn:       conn,
		out:        out,
		cluster:    cluster,
		client:     conn.clientFor(cluster, ""),
		rootFolder: rootFolder,
	}
	b.bytesLeft.Store(maxSize)
	m := &manifest{
		File:     filepath.Base(path),
		Version:  version(),
		Created:  time.Now().UTC(),
		Address:  b.client.Address(),
		Direct:   true,
		Since:    opts.since.UTC(),
		Duration: opts.logDuration.String(),
		Level:    opts.logLevel,
		Problems: namesByMessage{},
		Notes:    namesByMessage{},
	}
	err = out.createFile(path, false, func(w io.Writer) error {
		compressor := gzip.NewWriter(io.MultiWriter(w, (*byteCounter)(&m.Size)))
		b.archive = tar.NewWriter(compressor)
		if err := b.collect(ctx, m); err != nil {
			return err
		}
		if err := b.archive.Close(); err != nil {
			return err
		}
		return compressor.Close()
	})
	if err != nil {
		return err
	}

	for _, line := range m.Notes.lines(": ") {
		out.note("%s", line)
	}
	summary := fmt.Sprintf("%s: %d bytes from %s", m.File, m.Size, plural(m.agentCount(), "agent"))
	out.printResult(m, summary, m.Problems.lines(": ")...)
	return failIf(!m.Complete)
}

// withMaxResponseSize returns a copy of the connection whose clients accept responses up to the given
// size. In a large cluster, the list of allocations can exceed the library's default limit.
func withMaxResponseSize(conn *connection, size int64) (*connection, error) {
	larger := *conn
	larger.clients = nil
	for _, client := range conn.clients {
		client, err := client.With(nomad.WithMaxResponseSize(size))
		if err != nil {
			return nil, err
		}
		larger.clients = append(larger.clients, client)
	}
	return &larger, nil
}

// A byteCounter is an io.Writer that only counts the bytes written to it.
type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}
