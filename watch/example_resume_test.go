package watch_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// A program stores its place in the log, and continues there when it is started again.
func ExampleLogSince_resume() {
	cluster := nomadtest.NewCluster(nomadtest.LogFile())
	defer cluster.Close()
	client := cluster.Client("server-1")
	folder, err := os.MkdirTemp("", "place")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(folder)
	path := filepath.Join(folder, "place")

	program := func(ctx context.Context) error {
		var since time.Time // At the first start, begin with new entries.
		text, err := os.ReadFile(path)
		if err == nil {
			err = since.UnmarshalText(text)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for event, err := range watch.LogSince(ctx, client.Agent, since, watch.LogOptions{}) {
			switch {
			case err != nil:
				return err
			case event.Entry.Module == "worker":
				fmt.Println(event.Entry.Message)
			case event.Err != nil: // an outage, or why entries may be missing
				fmt.Println(event)
			}
			// A file that is renamed is never half written.
			if err := os.WriteFile(path+".new", []byte(event.Resume.Format(time.RFC3339Nano)), 0o600); err != nil {
				return err
			}
			if err := os.Rename(path+".new", path); err != nil {
				return err
			}
			if event.Kind == watch.Synced { // A real program goes on.
				break
			}
		}
		return nil
	}

	fmt.Println("first run:", program(context.Background()))
	cluster.Agent("server-1").Log("info", "worker", "written while the program is not running")
	fmt.Println("second run:", program(context.Background()))
	// Output:
	// first run: <nil>
	// written while the program is not running
	// second run: <nil>
}
