package testcases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/assemble"
	"weir/internal/base/tempdir"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/node"
	"weir/node/api"
	"weir/stream/datapath"
	"weir/topology"
)

const (
	// nodeMemoryBytes is the node's memory budget for records, the same as in `weir run`.
	nodeMemoryBytes = 64 << 20
	// neverEndingPeriod replaces the interval of a role with the key "every", which emits a result once per interval. All
	// lines of a case then go into one result, regardless of the wall clock.
	neverEndingPeriod = 100 * 365 * 24 * time.Hour
	// stopTimeout is how long an aborted case may take to stop. Programs are killed within 2 s, but Go code cannot be
	// killed.
	stopTimeout = 4 * time.Second
)

// Runner runs the test cases of `weir test`, each on a new node in this process. A case has inputs, optional mocks of
// roles, and expectations. An expectation is the output that one role or port must produce, given inline or in a file.
//
// Cases must run one at a time, because their programs share a working directory.
type Runner struct {
	Funcs   node.Funcs    // the Go functions that roles can run, by name
	Timeout time.Duration // per case
	Update  bool          // rewrite expected files that differ or are missing
	Log     *slog.Logger  // nil discards the log

	// protected holds the files that Update must not overwrite, because the pipeline, an input or an expectation that has
	// already been evaluated uses them.
	protected map[string]bool
}

// Result is the outcome of one case. The case passed if Failures is empty.
type Result struct {
	File, Name string
	Failures   []string      // each is a sentence, optionally followed by a diff
	Updated    []string      // the expected files that were rewritten
	Took       time.Duration // duration of the case
}

// Check returns an error if a case of the pipeline file at path cannot run here, because a variable, a Go function or
// an expected file is missing. Call it for all cases before running the first, since it also records which files
// Update must not overwrite.
func (r *Runner) Check(path string, f *pipefile.File, c Case) error {
	g, err := newTestGraph(f, c)
	if err != nil {
		return err
	}
	for _, name := range f.Pipeline.Graph.Roles() {
		role := f.Roles[name]
		r.protectFiles(kinds.TapTraits(role.Tap).File, kinds.SinkTraits(role.Sink).File)
		// A role needs its variables and its Go function only if it really runs in this case. Mocked roles, taps and sinks
		// are replaced. g.Emits is false for a sink, and for a role that the case's input does not reach.
		if _, mocked := c.Mocks[name]; mocked || !g.Emits(name) || role.Tap != nil {
			continue
		}
		if err := f.CheckVariables(name); err != nil {
			return err
		}
		if funcName := g.fullPlan.Traits(name).Step.Func; funcName != "" && r.Funcs[funcName] == nil {
			return errorAt(c.Pos, "this program has no Go function %s: run the test with one that gives it to weir.Main, or mock role %s", funcName, name)
		}
	}
	r.protectFiles(path, c.Pos.File)
	for _, in := range c.Inputs {
		r.protectFiles(in.File)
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
	start := time.Now()
	res := Result{File: c.Pos.File, Name: c.Name}
	ctx, cancel := context.WithTimeoutCause(ctx, r.Timeout, fmt.Errorf("the case did not finish within the --timeout of %v", r.Timeout))
	defer cancel()
	g, err := newTestGraph(f, c)
	var outputs []actualOutput
	if err == nil {
		outputs, err = r.execute(ctx, g)
	}
	if err != nil {
		res.Failures = []string{fmt.Sprintf("%s: %v", c.Pos, err)}
	} else {
		r.evaluate(ctx, g.expectations, outputs, &res)
	}
	res.Took = time.Since(start)
	return res
}

// execute runs the pipeline of g to completion, and returns the output for each of g's expectations.
func (r *Runner) execute(ctx context.Context, g *testGraph) ([]actualOutput, error) {
	dir, err := tempdir.Make()
	if err != nil {
		return nil, err
	}
	defer tempdir.Remove(dir)
	stripTempDir := strings.NewReplacer(dir+string(filepath.Separator), "")
	testPlan := g.planForTest()
	sinks := make(map[string]*collectingSink)
	for _, e := range g.expectations {
		// Place is the ROLE or ROLE.PORT that the expectation checks.
		sinks[e.sink] = &collectingSink{name: e.Place, textBySource: make(map[uint64][]byte)}
	}
	cfg := node.Config{ID: "test", Memory: nodeMemoryBytes, Conn: newLoopbackConn(), Log: r.Log}
	env := assemble.Env{Node: cfg.ID, Funcs: r.Funcs, Log: r.Log}
	for _, def := range g.Pipeline.Roles {
		// The plan splits an aggregate into two roles, of which the second (KindTotal) adds up the partial sums of the
		// first. It is built together with the first.
		if testPlan.Kind(def.Name) == plan.KindTotal {
			continue
		}
		role, err := g.buildRole(testPlan, def, dir, env)
		if err != nil {
			return nil, err
		}
		if sink := sinks[def.Name]; sink != nil {
			role.Sink = sink
		}
		// Apply the checks of the real sink, so that a line which it would reject fails the case. The checks also need to
		// know whether the records have the same headers as in a real run, which headerFidelity reports.
		findRejected, err := kinds.RejectFuncOf(g.file.Roles[def.Name].Sink, g.hasRealHeaders())
		if err != nil {
			return nil, err
		}
		if findRejected != nil {
			role.Sink = validatingSink{role.Sink, findRejected}
		}
		if def.Kind == topology.KindSink {
			role.Sink = kinds.WithInputsOf(g.file.Roles[def.Name].Sink, role.Sink)
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	if err := runToEnd(ctx, run.Config{Pipeline: g.Pipeline, Node: cfg}); err != nil {
		return nil, errors.New(stripTempDir.Replace(err.Error()))
	}
	outputs := make([]actualOutput, len(g.expectations))
	for i, e := range g.expectations {
		outputs[i] = sinks[e.sink].result(e.ordered)
		outputs[i].firstReason = stripTempDir.Replace(outputs[i].firstReason) // the reason of the first dead letter
	}
	return outputs, nil
}

// planForTest adapts g.Pipeline to a single node, and returns the file's plan for that node. The plan omits whatever
// only costs time or depends on time: rate limits, retry backoff and time windows.
func (g *testGraph) planForTest() *plan.Plan {
	mode := plan.RunMode{Place: plan.SingleNode, Machine: assemble.ThisMachine(), Memory: nodeMemoryBytes}
	g.Pipeline = plan.New(&pipefile.File{Pipeline: g.Pipeline, Roles: g.file.Roles}, mode).Pipeline()
	f := g.file.Clone()
	for name, r := range f.Roles {
		r.Rate = 0
		r.Backoff = pipefile.Backoff{Min: time.Millisecond, Max: time.Millisecond}
		if r.Every > 0 {
			r.Every = neverEndingPeriod
			r.Zone = ""
		}
		f.Roles[name] = r
	}
	return plan.New(f, mode)
}

// buildRole builds one role of the test graph: a stub for a tap or sink, a mock if the case has one, and otherwise the
// real role.
func (g *testGraph) buildRole(testPlan *plan.Plan, r topology.Role, dir string, env assemble.Env) (node.Role, error) {
	switch m, mocked := g.testCase.Mocks[r.Name]; {
	case r.Kind == topology.KindTap:
		return g.buildStubTap(testPlan, r.Name, dir, env)
	case r.Kind == topology.KindSink:
		role := node.Role{Name: r.Name, Sink: write.Discard()}
		if r.Assembly == topology.AssemblyOrder { // The real sink sorts its records back into input order, so the stub must too.
			role.Assembly = &datapath.Assembly{Order: true}
		}
		return role, nil
	case mocked:
		return BuildMockRole(testPlan, r.Name, m, env)
	}
	role, err := assemble.BuildRole(g.withSampleTypes(testPlan, r.Name), r.Name, env)
	if len(g.testCase.Mocks) > 0 {
		role = withSlicesForLines(testPlan, role)
	}
	return role, err
}

// runToEnd runs a node until its pipeline has finished. If ctx is canceled, it aborts the programs instead of draining
// them.
func runToEnd(ctx context.Context, cfg run.Config) error {
	n, err := run.NewNode(cfg)
	if err != nil {
		return err
	}
	runCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	runErr := make(chan error, 1)
	go func() { runErr <- run.Run(runCtx, cfg, run.InProcess{Node: n}) }() // exits after the call of stop
	select {
	case err := <-runErr:
		return err
	case <-ctx.Done():
	}
	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	st, _ := n.Status(stopCtx) // The status only adds detail to the error.
	// Dismiss removes the pipeline, and the argument true aborts its programs first. If that fails, the node drains instead.
	_ = n.Dismiss(stopCtx, cfg.Pipeline.Name, true)
	stop()
	select {
	case <-runErr:
	case <-stopCtx.Done():
	}
	return fmt.Errorf("%w%s", context.Cause(ctx), bottleneckSuffix(st))
}

// bottleneckSuffix returns a suffix for an error message that says what the pipeline was waiting for, or which role
// was busiest.
func bottleneckSuffix(st api.Status) string {
	if len(st.Pipelines) > 0 && st.Pipelines[0].Reason != "" {
		return ": " + st.Pipelines[0].Reason
	}
	if len(st.Roles) == 0 {
		return ""
	}
	busiest := slices.MaxFunc(st.Roles, func(a, b api.Role) int { return cmp.Compare(a.BusySeconds, b.BusySeconds) })
	return ": the busiest role was " + busiest.Role
}
