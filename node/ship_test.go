package node

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/specfile"
	"weir/node/api"
)

// runShipped imitates weir run --join. It starts two nodes with AllowExec and the command's own node, which applies a
// pipeline with the given role between a tap and a sink. kill kills the command's node.
func (c *testCluster) runShipped(role, tap string, out *bytes.Buffer) (kill func()) {
	c.t.Helper()
	for range 2 { // their own role merely shares its name with the command's tap
		c.addNode(Role{Name: "in", Tap: numberedTap{9}}, func(cfg *Config) { cfg.AllowExec, cfg.Pipelines = true, nil })
	}
	text := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: " + tap + "}\n  work: " + role + "\n  out: {sink: stdout}"
	f, err := specfile.Parse("p.yaml", []byte(text), map[string]string{"WORD": "of the caller"})
	c.must(err)
	shipment, err := Pack(f)
	c.must(err)
	cfg := c.newConfig()
	cfg.ID, cfg.Pipelines, f.Pipeline.Owner = "caller", nil, "caller"
	for _, name := range []string{"p/in", "p/out"} {
		built, err := Assemble(f, name, AssembleOptions{Stdout: out})
		c.must(err)
		cfg.Roles = append(cfg.Roles, built)
	}
	c.waitFor("two nodes", func(st api.Status) bool { return len(c.nodes[0].View().Roster) == 2 })
	n, err := New(cfg)
	c.must(err)
	n.Offer(shipment)
	ctx, cancel := context.WithCancelCause(c.ctx)
	c.group.Go(func() { _ = n.Run(ctx) }) // the node may be killed
	c.waitFor("the caller is admitted", func(api.Status) bool { return slices.Contains(n.View().Roster, "caller") })
	_, err = n.Apply(c.ctx, api.Revision{Pipeline: f.Pipeline})
	c.must(err)
	return func() { cancel(ErrKilled) }
}

func (c *testCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func TestShippedStepHasTheVariablesOfItsCaller(t *testing.T) {
	var out bytes.Buffer
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		c.runShipped(`{parse: {regex: '(?P<x>${WORD}|)'}}`, "{generate: {records: 5}}", &out)
		c.waitFor("the run ends", isFinished)
	})
	if want := strings.Repeat(`{"x":""}`+"\n", 5); out.String() != want {
		t.Errorf("the output is %q, want %q", out.String(), want)
	}
}

func TestRunFailsIfNoNodeCanStartARole(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		kill := c.runShipped(`{exec: [no-such-program, '${WORD}']}`, "{generate: {records: 5}}", new(bytes.Buffer))
		defer kill()
		p := c.waitFor("the run fails", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
		if p.ExitCode != 78 || !strings.Contains(p.Reason, "no-such-program") {
			t.Errorf("it fails with %d: %s", p.ExitCode, p.Reason)
		}
	})
}

func TestPipelineOfADeadCallerIsRemoved(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		kill := c.runShipped(`{parse: {regex: '(?P<x>${WORD}|)'}}`, "{generate: {rate: 1}}", new(bytes.Buffer))
		time.Sleep(3 * time.Second)
		if voters := c.nodes[0].View().Voters; slices.Contains(voters, "caller") {
			t.Errorf("the voters are %v", voters)
		}
		kill()
		c.waitFor("the caller is evicted", func(api.Status) bool { return !slices.Contains(c.nodes[0].View().Roster, "caller") })
		time.Sleep(8 * time.Second)
		if _, there := c.nodes[0].consensus.State().Pipeline("p"); !there {
			t.Error("the pipeline is gone while its caller may only have paused")
		}
		c.waitFor("pipeline and caller are gone", func(st api.Status) bool { return len(st.Pipelines) == 0 && len(st.Nodes) == 2 })
	})
}
