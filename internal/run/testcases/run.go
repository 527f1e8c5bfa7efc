package testcases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/assemble"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

const (
	// memory is how many bytes of records the node holds, as in weir run.
	memory = 64 << 20
	// window replaces the period of a role with every, so that the clock cannot part the lines of a case.
	window = 100 * 365 * 24 * time.Hour
	// stopWait is how long a case that is given up may take to end. Programs are killed within 2 s, but Go code cannot be.
	stopWait = 4 * time.Second
)

// A Runner runs cases, one at a time, since their programs share a directory.
type Runner struct {
	Funcs   node.Funcs
	Timeout time.Duration // of one case
	Update  bool          // Expected files are written, where they differ or are missing.
	Log     *slog.Logger  // nil = discard

	settled map[string]bool // Update leaves these files alone: the pipeline, an input or an earlier expectation has them.
}

// A Result says how a case went. It has passed if there are no Failures.
type Result struct {
	File, Name string
	Failures   []string // Each begins with a sentence, which a diff may follow.
	Updated    []string // the files that were written
	Took       time.Duration
}

// Check refuses a case of the pipeline file at path that cannot run here: it lacks a variable, Go code or an expected file. Check all
// cases before the first runs.
func (r *Runner) Check(path string, f *pipefile.File, c Case) error {
	g, err := newRig(f, c)
	if err != nil {
		return err
	}
	for _, name := range f.Pipeline.Graph.Roles() {
		role := f.Roles[name]
		r.settle(kinds.TapTraits(role.Tap).File, kinds.SinkTraits(role.Sink).File)
		if _, mocked := c.Mocks[name]; mocked || !g.Emits(name) || role.Tap != nil {
			continue
		}
		if err := f.CheckVariables(name); err != nil {
			return err
		}
		if code := g.whole.StepTraits(name).Func; code != "" && r.Funcs[code] == nil {
			return refuse(c.Pos, "this program has no Go function %s: run the test with one that gives it to weir.Main, or mock role %s", code, name)
		}
	}
	r.settle(path, c.Pos.File)
	for _, in := range c.Inputs {
		r.settle(in.File)
	}
	for _, e := range c.Expects {
		if e.File == "" {
			continue
		}
		if _, err := readExpected(e); err != nil && !(r.Update && isMissing(e.File)) {
			return err
		}
	}
	return nil
}

// Run runs a case that Check has accepted.
func (r *Runner) Run(ctx context.Context, f *pipefile.File, c Case) Result {
	began := time.Now()
	res := Result{File: c.Pos.File, Name: c.Name}
	ctx, cancel := context.WithTimeoutCause(ctx, r.Timeout, fmt.Errorf("the case has not ended within the --timeout of %v", r.Timeout))
	defer cancel()
	g, err := newRig(f, c)
	var outputs []output
	if err == nil {
		outputs, err = r.run(ctx, g)
	}
	if err != nil {
		res.Failures = []string{fmt.Sprintf("%s: %v", c.Pos, err)}
	} else {
		r.judge(ctx, g.watches, outputs, &res)
	}
	res.Took = time.Since(began)
	return res
}

// run returns the output of each watch, if the pipeline has finished.
func (r *Runner) run(ctx context.Context, g *rig) ([]output, error) {
	dir, err := os.MkdirTemp("", "weir-test-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	tidy := strings.NewReplacer(dir+string(filepath.Separator), "")
	fitted := g.fitToTest()
	sinks := make(map[string]*collector)
	for _, w := range g.watches {
		sinks[w.sink] = &collector{place: w.Place, texts: make(map[uint64][]byte)}
	}
	cfg := node.Config{ID: "test", Memory: memory, Conn: newSelfConn(), Log: r.Log}
	env := assemble.Env{Node: cfg.ID, Funcs: r.Funcs, Log: r.Log}
	for _, logged := range g.Pipeline.Roles {
		if fitted.Kind(logged.Name) == plan.KindTotal { // It comes with its aggregate.
			continue
		}
		role, err := g.assemble(fitted, logged, dir, env)
		if err != nil {
			return nil, err
		}
		if sink := sinks[logged.Name]; sink != nil {
			role.Sink = sink
		}
		refusals, err := kinds.RejectFuncOf(g.file.Roles[logged.Name].Sink, g.headers())
		if err != nil {
			return nil, err
		}
		if refusals != nil {
			role.Sink = strictSink{role.Sink, refusals}
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	if err := runToEnd(ctx, run.Config{Pipeline: g.Pipeline, Node: cfg}); err != nil {
		return nil, errors.New(tidy.Replace(err.Error()))
	}
	outputs := make([]output, len(g.watches))
	for i, w := range g.watches {
		outputs[i] = sinks[w.sink].output(w.ordered)
		outputs[i].reason = tidy.Replace(outputs[i].reason)
	}
	return outputs, nil
}

// fitToTest fits the rig's pipeline to one node, and returns the plan of the file there. It takes out what only costs time or depends on it.
func (g *rig) fitToTest() *plan.Plan {
	way := plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), Memory: memory}
	g.Pipeline = plan.New(&pipefile.File{Pipeline: g.Pipeline, Roles: g.file.Roles}, way).Pipeline()
	f := g.file.Clone()
	for name, r := range f.Roles {
		r.Rate = 0
		r.Backoff = pipefile.Backoff{Min: time.Millisecond, Max: time.Millisecond}
		if r.Every > 0 {
			r.Every = window
			r.Zone = ""
		}
		f.Roles[name] = r
	}
	return plan.New(f, way)
}

func (g *rig) assemble(fitted *plan.Plan, r topology.Role, dir string, env assemble.Env) (node.Role, error) {
	switch m, mocked := g.c.Mocks[r.Name]; {
	case r.Kind == topology.KindTap:
		return g.assembleTap(fitted, r.Name, dir, env)
	case r.Kind == topology.KindSink:
		role := node.Role{Name: r.Name, Sink: write.Discard()}
		if r.Gather == topology.GatherOrder {
			role.Gather = &stream.Gather{Order: true}
		}
		return role, nil
	case mocked:
		return BuildMockRole(fitted, r.Name, m, env)
	}
	return assemble.BuildRole(fitted, r.Name, env)
}

// runToEnd runs a node until its pipeline has finished. When ctx ends, it stops the programs instead of draining them.
func runToEnd(ctx context.Context, cfg run.Config) error {
	n, err := run.NewNode(cfg)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- run.Run(running, cfg, run.InProcess{Node: n}) }() // ended by stop
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	patience, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopWait)
	defer cancel()
	st, _ := n.Status(patience)                      // Without it, the error names no role.
	_ = n.Dismiss(patience, cfg.Pipeline.Name, true) // If that fails, the node drains.
	stop()
	select {
	case <-ended:
	case <-patience.Done():
	}
	return fmt.Errorf("%w%s", context.Cause(ctx), holdup(st))
}

// holdup ends a sentence with what a pipeline waits for.
func holdup(st api.Status) string {
	if len(st.Pipelines) > 0 && st.Pipelines[0].Reason != "" {
		return ": " + st.Pipelines[0].Reason
	}
	if len(st.Roles) == 0 {
		return ""
	}
	busiest := slices.MaxFunc(st.Roles, func(a, b api.Role) int { return cmp.Compare(a.BusySeconds, b.BusySeconds) })
	return ": the busiest role was " + busiest.Role
}
