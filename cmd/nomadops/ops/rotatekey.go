package ops

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

func rotateKey() *cli.Command {
	return command("rotate-key", 30*time.Second, []string{"key-file out"}, rotate,
		stringFlag("key-file", "`file` with the new key in base64, or - for standard input", ""),
		stringFlag("out", "new `file` to write a random key to", ""),
		boolFlag("keep", "do not remove the other keys"))
}

// errNotReady reports that the next step must not follow.
var errNotReady = errors.New("not ready")

func rotate(ctx context.Context, c *call) (err error) {
	file, out := c.String("key-file"), c.String("out")
	if file == "" && out == "" && c.demo == nil {
		return errors.New("want -key-file, or -out for a random key: new servers need the key in their configuration")
	}
	if out == "-" {
		return errors.New("-out: want a file: keys are not printed")
	}
	text, again := randomKey(), "run it again"
	if file != "" {
		if text, err = readKey(file); err != nil {
			return err
		}
		again += " with -key-file " + file
	}
	if c.demo != nil {
		c.demo.Agent("server-3").Start()
	}
	cluster, err := c.glance(ctx, everyServer, survey.WithRegions())
	if err != nil {
		return err
	}
	for _, problem := range absentServers(cluster) { // Serf takes its time to miss them.
		c.note("%s", problem)
	}
	key, agent := nomad.NewSecret(text), c.agentFor(cluster, "")
	for _, step := range []string{"check", "save", "install", "verify", "use", "verify", "remove"} {
		if step == "save" && out == "" || step == "remove" && c.Bool("keep") {
			continue
		}
		result := "done"
		detail, err := rotationStep(ctx, agent, step, key, out)
		if err != nil {
			err = c.explain(ctx, agent, err)
			result, detail = "failed", reason(err)
		} else if step == "save" {
			again += " with -key-file " + out
		}
		c.result(map[string]string{"step": step, "result": result, "detail": detail}, fmt.Sprintf("%-7s  %-6s  %s", step, result, detail))
		switch refused := (*nomad.APIError)(nil); {
		case err == nil:
		case errors.Is(err, errNotReady), errors.As(err, &refused) && refused.StatusCode == 500, ctx.Err() != nil:
			return cli.Exit("not rotated, but the servers work: repair this and "+again, 1)
		default:
			return fmt.Errorf("%s failed", step)
		}
	}
	if out != "" {
		c.note("put the key in %s into server.encrypt of every server: one with a new data_dir starts with that", out)
	}
	return nil
}

// rotationStep does a step, and returns what is to be said about it. After the step use, responses are encrypted with the key.
func rotationStep(ctx context.Context, agent *nomad.Client, step string, key nomad.Secret, out string) (detail string, err error) {
	ring, err := keysOf(ctx, agent)
	if err != nil {
		return "", err
	}
	detail = digest(key)
	switch step {
	case "check":
		detail = fmt.Sprintf("servers: %d, keys: %d", ring.NumNodes, len(ring.Keys))
	case "save": // before any server has it
		detail += " is in " + out
		err = writeFile(out, false, func(w io.Writer) error {
			_, err := io.WriteString(w, key.Reveal()+"\n")
			return err
		})
	case "install":
		_, err = agent.Agent.InstallKey(ctx, key)
	case "verify":
		detail += fmt.Sprintf(" is on %d of %d servers", ring.Keys[key], ring.NumNodes)
		if ring.Keys[key] != ring.NumNodes {
			err = fmt.Errorf("%w: %s", errNotReady, detail)
		}
	case "use":
		_, err = agent.Agent.UseKey(ctx, key)
	case "remove": // None of the others is active.
		delete(ring.Keys, key)
		for other := range ring.Keys {
			_, failed := agent.Agent.RemoveKey(ctx, other)
			err = cmp.Or(err, failed)
		}
		detail = fmt.Sprintf("keys removed: %d", len(ring.Keys))
	}
	return detail, err
}

// explain adds what an agent does not report: which servers cause an error, and that there are no keys.
func (c *call) explain(ctx context.Context, agent *nomad.Client, err error) error {
	if strings.Contains(err.Error(), "nodes reported") {
		cluster, _ := c.glance(ctx, everyServer, survey.WithRegions())
		if absent := absentServers(cluster); len(absent) > 0 {
			return fmt.Errorf("%w: %s", err, strings.Join(absent, "; "))
		}
	}
	if self, _ := agent.Agent.Self(ctx); self != nil && self.Stats["serf"]["encrypted"] == "false" {
		return errors.New("gossip is not encrypted, so there is no key to replace: set server.encrypt")
	}
	return err
}

// absentServers returns a line for the servers of a look, if there is one, that may not take part in a change of keys.
func absentServers(cluster *survey.Cluster) []string {
	if cluster == nil {
		return nil
	}
	names := map[string][]string{} // by problem
	for _, s := range serversOf(cluster) {
		problem := ""
		switch {
		case s.Responds == survey.No:
			problem = whyNotAsked(s)
		case s.Member.Status != nomad.StatusAlive:
			problem = s.Problem
		default:
			continue
		}
		names[problem] = append(names[problem], s.Member.Name)
	}
	return lines(names, ": ")
}

// keysOf returns the keys, unless a server would miss a change: keyrings count only servers that can be reached.
func keysOf(ctx context.Context, agent *nomad.Client) (*nomad.Keyring, error) {
	members, err := agent.Agent.Members(ctx)
	if err != nil {
		return nil, err
	}
	for m := range members.All() {
		if m.Status != nomad.StatusAlive { // Nomad takes a server that has died for one that has left.
			return nil, fmt.Errorf("%w: %s would miss the change, because its status is %s: start it, or remove it with "+
				"nomad server force-leave -prune -address=%s %s", errNotReady, m.Name, m.Status, agent.Address(), m.Name)
		}
	}
	return agent.Agent.ListKeys(ctx)
}

// readKey reads a key, and returns it in the form in which servers list it.
func readKey(path string) (string, error) {
	read := readFile
	if path == "-" {
		read = func(string) ([]byte, error) { return io.ReadAll(io.LimitReader(os.Stdin, 1024)) }
	}
	text, err := read(path)
	if err != nil {
		return "", err
	}
	key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(string(text)))
	if err != nil || !slices.Contains([]int{16, 24, 32}, len(key)) {
		return "", errors.New("the key is not the base64 of 16, 24 or 32 bytes")
	}
	return base64.StdEncoding.EncodeToString(key), nil
}

// digest returns what tells a key from others, and what other tools compute too.
func digest(key nomad.Secret) string {
	raw, _ := base64.StdEncoding.DecodeString(key.Reveal())
	return fmt.Sprintf("%.4x", sha256.Sum256(raw))
}
