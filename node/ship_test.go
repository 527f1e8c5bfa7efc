package node

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/node/api"
	"weir/node/spec"
)

// call starts two nodes with AllowExec and the node of a command, which applies a file with this role between a tap and a sink.
func (c *cluster) call(role, tap string, out *bytes.Buffer) (kill func()) {
	c.t.Helper()
	for range 2 { // their own role has only the name of the command's tap
		c.add(Role{Name: "in", Tap: numbered{9}}, func(cfg *Config) { cfg.AllowExec, cfg.Pipelines = true, nil })
	}
	text := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: " + tap + "}\n  work: " + role + "\n  out: {sink: stdout}"
	f, err := spec.Parse("p.yaml", []byte(text), map[string]string{"WORD": "of the caller"})
	c.must(err)
	shipment, err := Pack(f)
	c.must(err)
	cfg := c.config()
	cfg.ID, cfg.Pipelines, f.Pipeline.Owner = "caller", nil, "caller"
	for _, name := range []string{"p/in", "p/out"} {
		made, err := Assemble(f, name, AssembleOptions{Stdout: out})
		c.must(err)
		cfg.Roles = append(cfg.Roles, made)
	}
	c.until("two nodes", func(st api.Status) bool { return len(c.nodes[0].View().Roster) == 2 })
	n, err := New(cfg)
	c.must(err)
	n.Offer(shipment)
	ctx, cancel := context.WithCancelCause(c.ctx)
	c.group.Go(func() { _ = n.Run(ctx) }) // its end is that of a killed process
	c.until("the caller is admitted", func(api.Status) bool { return slices.Contains(n.View().Roster, "caller") })
	_, err = n.Apply(c.ctx, api.Revision{Pipeline: f.Pipeline})
	c.must(err)
	return func() { cancel(ErrKilled) }
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func TestShippedStepHasTheVariablesOfItsCaller(t *testing.T) {
	var out bytes.Buffer
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		c.call(`{parse: {regex: '(?P<x>${WORD}|)'}}`, "{generate: {records: 5}}", &out)
		c.until("the run ends", finished)
	})
	if want := strings.Repeat(`{"x":""}`+"\n", 5); out.String() != want {
		t.Errorf("the output is %q, want %q", out.String(), want)
	}
}

func TestRunFailsIfNoNodeCanStartARole(t *testing.T) {
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		kill := c.call(`{exec: [no-such-program, '${WORD}']}`, "{generate: {records: 5}}", new(bytes.Buffer))
		defer kill()
		p := c.until("the run fails", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
		if p.ExitCode != 78 || !strings.Contains(p.Reason, "no-such-program") {
			t.Errorf("it fails with %d: %s", p.ExitCode, p.Reason)
		}
	})
}

func TestPipelineOfADeadCallerIsRemoved(t *testing.T) {
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		kill := c.call(`{parse: {regex: '(?P<x>${WORD}|)'}}`, "{generate: {rate: 1}}", new(bytes.Buffer))
		time.Sleep(3 * time.Second)
		if voters := c.nodes[0].View().Voters; slices.Contains(voters, "caller") {
			t.Errorf("the voters are %v", voters)
		}
		kill()
		c.until("the caller is evicted", func(api.Status) bool { return !slices.Contains(c.nodes[0].View().Roster, "caller") })
		time.Sleep(8 * time.Second)
		if _, there := c.nodes[0].consensus.State().Pipeline("p"); !there {
			t.Error("the pipeline is gone while its caller may only have paused")
		}
		c.until("pipeline and caller are gone", func(st api.Status) bool { return len(st.Pipelines) == 0 && len(st.Nodes) == 2 })
	})
}
