package node

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/base/wait"
	"weir/internal/connector/drivers"
	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node/api"
	"weir/topology"
)

// leapDaySchedule is almost never due, so that runs start only when the test triggers them.
const leapDaySchedule = "schedule: '0 0 29 2 *'\n"

// loopbackCluster runs real nodes on loopback for a pipeline file. The first node has no role, and is the only voter.
type loopbackCluster struct {
	t        *testing.T
	dir      string
	file     *specfile.File
	secret   []byte
	first    *Node
	diskless bool
}

func newLoopbackCluster(t *testing.T, text string) *loopbackCluster {
	t.Parallel()
	return startLoopbackCluster(t, text)
}

func startLoopbackCluster(t *testing.T, text string) *loopbackCluster {
	c := &loopbackCluster{t: t, dir: t.TempDir(), secret: newSecret()}
	c.parse(text)
	c.start("first")
	return c
}

func (c *loopbackCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *loopbackCluster) parse(text string) {
	f, err := specfile.Parse(filepath.Join(c.dir, "p.yaml"), []byte("pipeline: p\n"+text), nil)
	c.must(err)
	c.file = f
}

func (c *loopbackCluster) apply(text string) {
	c.parse(text)
	p := c.waitFor("the pipeline is there", func(p state.Pipeline) bool { return p.Version > 0 })
	_, err := c.first.Apply(c.t.Context(), api.Revision{Pipeline: c.file.Pipeline, Version: p.Version})
	c.must(err)
}

// keepResults accepts that each run adds its own totals of the role work.
func (c *loopbackCluster) keepResults() {
	p := c.waitFor("the pipeline is there", func(p state.Pipeline) bool { return p.Version > 0 })
	rev := api.Revision{Pipeline: c.file.Pipeline, Version: p.Version, KeepResults: []string{"work"}}
	rev.Pipeline.PlanFingerprint = rerun.EncodedFingerprint((*pipefile.File)(c.file))
	_, err := c.first.Apply(c.t.Context(), rev)
	c.must(err)
}

// start starts a node, and waits until it is in the roster. The cause for stop is nil or ErrKilled.
func (c *loopbackCluster) start(id topology.NodeID, roles ...string) (stop func(cause error)) {
	cfg := Config{ID: id, Secret: c.secret, Listen: "127.0.0.1:0", Voters: 1, DeadLetters: true, Pipelines: []topology.Pipeline{c.file.Pipeline}}
	if !c.diskless {
		cfg.DataDir = filepath.Join(c.dir, "data", string(id))
	}
	if c.first != nil {
		cfg.Join = []string{c.first.Addr()}
	}
	if os.Getenv("WEIR_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(c.t.Output(), nil))
	}
	for _, name := range roles {
		role, err := assembleAdopting(c.file, "p/"+name, AssembleOptions{Node: id, DataDir: cfg.DataDir, Keep: true, Log: cfg.Log})
		c.must(err)
		cfg.Roles = append(cfg.Roles, role)
	}
	n, err := New(cfg)
	c.must(err)
	if c.first == nil {
		c.first = n
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	var group sync.WaitGroup
	group.Go(func() {
		if err := n.Run(ctx); err != nil && context.Cause(ctx) != ErrKilled {
			c.t.Errorf("node %s: %v", id, err)
		}
	})
	stop = func(cause error) {
		cancel(cause)
		group.Wait()
	}
	c.t.Cleanup(func() { stop(ErrKilled) })
	c.waitFor("the node is admitted", func(p state.Pipeline) bool {
		known, _ := c.first.consensus.State().Node(id)
		return known.Boot == n.self.Boot && p.Version > 0
	})
	return stop
}

func (c *loopbackCluster) waitFor(what string, cond func(state.Pipeline) bool) (p state.Pipeline) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	err := wait.Until(ctx, c.first.consensus.Changed, func() bool {
		p, _ = c.first.consensus.State().Pipeline("p")
		return cond(p)
	})
	if err != nil {
		st, _ := c.first.Status(c.t.Context())
		c.t.Fatalf("this did not happen: %s\n%+v\n%+v", what, p.Runs, st.Pipelines)
	}
	return p
}

// triggerRun performs one run, which must fail for the given reason, or succeed if reason is empty.
func (c *loopbackCluster) triggerRun(reason string) {
	c.t.Helper()
	before, _ := c.first.consensus.State().Pipeline("p")
	c.must(c.first.consensus.Propose(c.t.Context(), state.StartNow(before, time.Now().UnixMilli())))
	run := c.waitFor("the run ends", func(p state.Pipeline) bool {
		return p.Runs.Newest().Number > before.Runs.Newest().Number && !p.Runs.Running()
	}).Runs.Newest()
	if (run.State == state.RunDone) != (reason == "") || !strings.Contains(run.Reason, reason) {
		c.t.Fatalf("the run is %+v, want the reason %q", run, reason)
	}
}

func (c *loopbackCluster) write(name, text string) {
	c.must(os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600))
}

// checkOutput checks that the file out has exactly the given lines, in any order.
func (c *loopbackCluster) checkOutput(lines string) {
	c.t.Helper()
	text, _ := os.ReadFile(filepath.Join(c.dir, "out")) // A missing file counts as empty.
	if got := slices.Sorted(strings.FieldsSeq(string(text))); !slices.Equal(got, slices.Sorted(strings.FieldsSeq(lines))) {
		c.t.Fatalf("the output is %v, want %s", got, lines)
	}
}

// singleStagePipeline returns a pipeline file with one role between a tap and the file out.
func singleStagePipeline(in, work string) string {
	return "graph: in -> work -> out\nroles:\n  in: " + in + "\n  work: " + work + "\n  out: {sink: {file: out}}\n"
}

func TestScheduledRunsReadWhatIsNew(t *testing.T) {
	tier.Slow(t)
	for name, in := range map[string]string{
		"file":        "{tap: {file: a.in, changed: add}}",
		"glob":        "{tap: {glob: '*.in'}}",
		"shared file": "{tap: {file: a.in, changed: add}, shared: true}",
		"shared glob": "{tap: {glob: '*.in'}, shared: true}",
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline(in, "{jq: .}"))
			c.write("a.in", "1\n")
			stop := c.start("a", "in")
			c.start("b", "work", "out")
			c.checkOutput("")
			c.triggerRun("")
			c.checkOutput("1")
			c.triggerRun("")
			c.write("a.in", "1\n2\n")
			c.triggerRun("")
			c.checkOutput("1 2")
			if strings.Contains(name, "glob") {
				c.write("b.in", "3\n")
			} else {
				c.write("a.in", "3\n")
			}
			if stop(nil); strings.Contains(name, "shared") {
				c.start("c", "in")
				c.start("d", "in")
			} else {
				c.start("a", "in")
			}
			c.checkOutput("1 2")
			c.triggerRun("")
			c.checkOutput("1 2 3")
		})
	}
}

func TestScheduledRolesWithState(t *testing.T) {
	tier.Slow(t)
	for name, tt := range map[string]struct{ work, want string }{
		"whole":        {"{sh: wc -l, mode: whole}", "2 3 1"},
		"copied whole": {"{sh: wc -l, mode: whole, copies: 2}", "2 3 1"},
		"aggregate":    {"{aggregate: {into: {n: count}}, copies: 2}", `{"n":2} {"n":3} {"n":1}`},
		"dedupe":       {"{dedupe: {key: .k}}", `{"k":1} {"k":2} {"k":3} {"k":4}`},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {file: in, changed: add}}", tt.work))
			c.write("in", "{\"k\":1}\n{\"k\":2}\n")
			c.keepResults()
			c.start("a", "in", "out")
			stop := c.start("b", "work")
			c.triggerRun("")
			c.triggerRun("")
			c.write("in", "{\"k\":3}\n{\"k\": 2}\n{\"k\":4}\n") // The space makes it another line with the same key.
			c.start("c", "work")
			c.triggerRun("")
			if stop(nil); name == "whole" { // Its state is not replicated.
				c.start("b", "work")
			}
			c.write("in", "{\"k\":1}\n")
			c.triggerRun("")
			c.checkOutput(tt.want)
		})
	}
}

func TestScheduledRunSplitsNoTotal(t *testing.T) {
	tier.Slow(t)
	for name, tt := range map[string]struct{ work, first, second string }{
		"whole":     {"{sh: wc -l, mode: whole}", "2", "1"},
		"aggregate": {"{aggregate: {into: {n: count}}}", `{"n":2}`, `{"n":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {file: in}}", tt.work))
			c.write("in", "1\n2\n")
			c.start("a", "in", "out")
			c.start("b", "work")
			c.triggerRun("")
			c.triggerRun("")
			c.write("in", "1\n2\n3\n")
			c.triggerRun("role work has emitted its totals")
			c.triggerRun("role work has emitted its totals")
			c.checkOutput(tt.first)
			c.keepResults()
			c.triggerRun("")
			c.checkOutput(tt.first + " " + tt.second)
		})
	}
}

func TestScheduledWholeRoleNeedsDisk(t *testing.T) {
	tier.Slow(t)
	roles := singleStagePipeline("{tap: {sh: echo 1}}", "{dedupe: {key: .}}")
	c := newLoopbackCluster(t, leapDaySchedule+roles)
	if _, err := assembleAdopting(c.file, "work", AssembleOptions{}); err == nil || !strings.Contains(err.Error(), "--data-dir") {
		t.Errorf("the role is assembled with %v", err)
	}
	c.parse(roles) // Only the cluster knows of the schedule.
	c.diskless = true
	c.start("a", "in", "work", "out")
	c.triggerRun("needs --data-dir")
}

func TestScheduledRunsContinueAfterFailures(t *testing.T) {
	tier.Slow(t)
	t.Run("no input", func(t *testing.T) {
		c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {file: in}}", "{jq: . + 1}"))
		c.start("a", "in", "work", "out")
		c.triggerRun("role in")
		c.write("in", "1\nbad\n")
		c.triggerRun("1 line failed")
		c.write("in", "1\nbad\n2\n")
		c.triggerRun("")
		c.checkOutput("2 3")
	})
	t.Run("program", func(t *testing.T) {
		c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {sh: cat in}, attempts: 1}", "{exec: [cat], mode: line}"))
		c.start("a", "in", "work", "out")
		c.triggerRun("role in")
		c.write("in", "1\n")
		c.triggerRun("")
		c.triggerRun("")
		c.checkOutput("1 1")
	})
	t.Run("whole", func(t *testing.T) {
		c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {glob: '*.in'}}", "{sh: 'sh program', mode: whole, attempts: 1}"))
		c.write("a.in", "1\n")
		c.write("program", "cat")
		c.keepResults()
		c.start("a", "in", "work", "out")
		c.triggerRun("")
		c.write("b.in", "2\n")
		c.write("program", "exit 3")
		c.triggerRun("role work")
		c.write("c.in", "3\n")
		c.write("program", "cat")
		c.triggerRun("")
		c.checkOutput("1 2 3")
	})
	t.Run("lookup", func(t *testing.T) {
		c := newLoopbackCluster(t, leapDaySchedule+singleStagePipeline("{tap: {sh: cat in}}", "{lookup: {file: rows.jsonl, key: .k, into: r}}"))
		c.write("in", `{"k":1}`)
		c.write("rows.jsonl", `{"k":1,"v":1}`)
		c.start("a", "in", "work", "out")
		c.triggerRun("")
		c.must(os.Remove(filepath.Join(c.dir, "rows.jsonl")))
		c.triggerRun("role work cannot start on a")
		c.write("rows.jsonl", `{"k":1,"v":2}`)
		c.triggerRun("")
		c.checkOutput(`{"k":1,"r":{"k":1,"v":1}} {"k":1,"r":{"k":1,"v":2}}`)
	})
}

// The Raft log still marks the second tap as done from the previous run. That must not end the input of the role in
// `mode: whole`.
func TestScheduledRunWaitsForAllTaps(t *testing.T) {
	tier.Slow(t)
	c := newLoopbackCluster(t, leapDaySchedule+strings.Replace(singleStagePipeline("{tap: {file: in, changed: add}}", "{sh: wc -l, mode: whole}"), "in ->", "in, more ->", 1)+
		"  more: {tap: {file: more, changed: add}}\n")
	c.write("in", "1\n")
	c.write("more", "2\n")
	c.keepResults()
	c.start("a", "in", "work", "out")
	stop := c.start("b", "more")
	c.triggerRun("")
	stop(nil)
	c.write("in", "3\n")
	c.write("more", "4\n5\n")
	p, _ := c.first.consensus.State().Pipeline("p")
	c.must(c.first.consensus.Propose(t.Context(), state.StartNow(p, 1)))
	c.waitFor("the first tap is done", func(now state.Pipeline) bool { return now.Claims[0].Done && now.Claims[0].Gen != p.Claims[0].Gen })
	c.start("b", "more")
	c.waitFor("the run ends", state.Pipeline.BetweenRuns)
	c.checkOutput("2 3")
}

func TestScheduledRunLogsItsDeadLetters(t *testing.T) {
	tier.Slow(t)
	c := newLoopbackCluster(t, leapDaySchedule+strings.Replace(singleStagePipeline("{tap: {file: in}}", "{jq: .}"), "in ->", "in, more ->", 1)+"  more: {tap: {file: more}}\n")
	c.write("in", "bad\n")
	c.start("a", "in", "work", "out") // Without its second tap, the run cannot finish.
	p, _ := c.first.consensus.State().Pipeline("p")
	c.must(c.first.consensus.Propose(t.Context(), state.StartNow(p, 1)))
	c.waitFor("the log has the flaw", func(p state.Pipeline) bool { return p.Runs.DeferredFailure.Reason != "" })
}

func TestScheduleChangesAndIsRemoved(t *testing.T) {
	tier.Slow(t)
	roles := singleStagePipeline("{tap: {sh: echo 1}}", "{jq: .}")
	c := newLoopbackCluster(t, leapDaySchedule+roles)
	c.start("a", "in", "work", "out")
	c.apply("schedule: '@every 1s'\n" + roles)
	c.waitFor("two runs start", func(p state.Pipeline) bool { return len(p.Runs.Last) >= 2 })
	c.apply(leapDaySchedule + roles)
	p := c.waitFor("the last run ends", state.Pipeline.BetweenRuns)
	c.checkOutput(strings.Repeat("1 ", int(p.Runs.Newest().Number)))
	c.must(c.first.consensus.Propose(t.Context(), state.Remove("p", p.Version)))
	c.waitFor("it is removed", func(p state.Pipeline) bool { return p.Version == 0 })
}

func TestScheduleSubmitsItsDocument(t *testing.T) {
	tier.Slow(t)
	c := newLoopbackCluster(t, "graph: in -> out\nroles:\n  in: {tap: {jobs: {schedule: '@every 1s', document: {a: 1}}}}\n  out: {sink: result}\n")
	c.start("a", "in", "out")
	p := c.waitFor("two runs start", func(p state.Pipeline) bool { return len(p.Runs.Last) >= 2 })
	run, job := p.Runs.Last[0], p.Jobs.Ended[0]
	if run.State != state.RunDone || run.Job != job.ID || string(job.Results[0].Body) != `{"a":1}` {
		t.Errorf("the run is %+v, and its job %+v", run, job)
	}
}

// assembleAdopting is like Assemble, but the node rebuilds the role with the cluster's settings for each run.
func assembleAdopting(f *specfile.File, role string, opt AssembleOptions) (Role, error) {
	drivers.Register()
	return assemble.BuildAdoptingRole(opt.buildPlan(f), role, opt.buildEnv())
}
