package plan

// This file computes the configuration of steps, programs, endpoints and merges, in particular the parts that depend on
// the other roles of the pipeline. Package assemble adds what only a node has.

import (
	"fmt"
	"slices"

	"weir/internal/connector"
	"weir/internal/failure/breaker"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/internal/worker/workerconfig"
	"weir/stream"
	"weir/topology"
)

// StepConfig returns the configuration of a stateless or stateful built-in step. It lacks the fields that only a node
// can fill in: Go code, a logger and a state store.
func (p *Plan) StepConfig(name string) step.Config {
	r := p.role(name)
	return step.Config{
		Role: name, Dir: p.file.Dir, Settings: p.withUpsertedLookupFields(name, r.withTypedLookup()),
		Deadline: r.Deadline, RecordMax: p.file.Pipeline.RecordMax, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff),
		// OneToOne makes each output line a separate record. Unnumbered omits the header with the input line numbers.
		OneToOne: r.Records == Lines, Unnumbered: !p.EmitsLineNumbers(name), Tombstones: p.tombstonePorts(name),
		// Interleaves emits outputs in line order, not port by port. Endless tells a dedupe that its input is unbounded, which
		// is when its keys may expire (r.Expires). Pruning lets the step omit the fields that no later step reads.
		Interleaves: p.interleavesPorts(name), Endless: r.Expires, Pruning: p.stepPruning(name),
		GetsTextColumns: r.GetsTextColumns,
	}
}

// needsOneRecordForFile reports whether several records for one file could replace each other in a role, or fail to be matched.
func (r *roleInfo) needsOneRecordForFile() bool {
	return r.Merge != nil || r.Sink != nil && r.sinkTraits.Stores == connector.StoresRecords
}

// ProgramConfig returns the configuration of a role's program. It lacks the node's name and logger.
func (p *Plan) ProgramConfig(name string) workerconfig.Config {
	r := p.role(name)
	// OK lists the exit codes that count as success.
	cfg := workerconfig.Config{Exec: r.Exec, Sh: r.Sh, Dir: p.file.Dir, Env: r.Environ(), OK: r.OK, Pipeline: p.file.Pipeline.Name, Role: name}
	cfg.Accept = r.Accept
	cfg.LibraryThreads, cfg.MaxMemory = p.threadsPerProcess(name), r.Resources.Memory
	if r.Resources.GPUs > 0 {
		cfg.GPUs = p.nodeGrant(name).GPUs
	}
	if r.Function != nil {
		cfg.Function = new(*r.Function)
		cfg.Function.Threads, cfg.Function.Shipped = r.Threads, p.file.IsShipped()
		cfg.Function.HasResultPort = slices.ContainsFunc(p.index.Out(name), p.isResultPort)
		cfg.Function.SplitsFiles = !p.anyRole(p.Downstream(name), (*roleInfo).needsOneRecordForFile)
		cfg.Function.StopsAtBug = p.OutagePolicy() == breaker.StopWhenStalled
		cfg.Function.CallerExplains = p.file.Pipeline.Owner != ""
		if p.file.HasProject() {
			_, cfg.Function.ProjectDir = p.file.ProjectSettings()
		}
	}
	if r.kind == KindWhole {
		return cfg
	}
	// In the modes line and frame the program keeps running, and exchanges plain lines or JSON Lines with weir.
	cfg.Line = r.Mode == topology.KindLine
	cfg.Frame = r.Mode == topology.KindFrame
	cfg.Deadline = r.Deadline
	cfg.Attempts = r.Attempts
	cfg.Document, cfg.Body = r.Document, r.Body
	cfg.InputPath, cfg.OutputFiles = r.InputPath, r.OutputFiles
	cfg.Batch, cfg.Slices = r.Batch, p.sliceSettings(name)
	cfg.NonIdempotent, cfg.WarnsOfReruns, cfg.SplitsOutput = r.NonIdempotent(), r.warnsOfReruns(), p.splitsOutput(name)
	cfg.Remember = p.responseCacheConfig(name)
	cfg.Procs, cfg.Capacity = p.processCount(name), r.Capacity
	cfg.Tombstones = p.PassesTombstones(name)
	cfg.RecordMax = p.file.Pipeline.RecordMax
	cfg.BlockMax = p.largeBlockLimit(name)
	cfg.Blocks = (r.Accept != "" || cfg.Frame) && slices.Contains(p.InputFramings(name), Blocks)
	return cfg
}

// EndpointConfig returns the configuration of a role that sends HTTP requests.
func (p *Plan) EndpointConfig(name string) workerconfig.HTTPConfig {
	r := p.role(name)
	// Dead and Retry list the HTTP status codes that make a record a dead letter, or cause a retry.
	return workerconfig.HTTPConfig{
		URL: string(r.HTTP.URL), Header: r.HTTP.Headers(), Method: r.HTTP.Method, Timeout: r.HTTP.Timeout, Dead: r.HTTP.Dead, Retry: r.HTTP.Retry,
		Role: name, Document: r.Document, Batch: r.Batch, Attempts: r.Attempts, Capacity: r.Requests(), Body: r.Body, Accept: r.Accept,
		Tombstones: p.PassesTombstones(name), RecordMax: p.file.Pipeline.RecordMax, Remember: p.responseCacheConfig(name),
		NonIdempotent: r.NonIdempotent(), WarnsOfReruns: r.warnsOfReruns(), SendsCredential: p.file.UsesCredentialVariable(name),
	}
}

// MergeConfig returns the configuration of a merge that runs no program.
func (p *Plan) MergeConfig(name string) workerconfig.MergeConfig {
	m := p.role(name).Merge
	return workerconfig.MergeConfig{
		Object: m.As == "object", Array: m.As == "array", Conflict: m.Conflict, Sep: m.Sep,
		Lines: p.MergeReceivesBlocks(name), Tombstones: p.PassesTombstones(name), RecordMax: p.file.Pipeline.RecordMax,
	}
}

// ByteExactOutput decides how the output of a whole-input role is written. A "result" is the output of one invocation
// of its program. The role has several results if it runs on several nodes, by key, or once per period (r.Every).
//
// exact is true if the results can be written byte for byte, because only files and stdout receive them, and no edge
// splits them. sharesSink is true if those sinks receive several results. The two values become the fields Exact and
// Beside of whole.Config.
func (p *Plan) ByteExactOutput(name string) (exact, sharesSink bool) {
	r := p.role(name)
	splitsByKey := func(e topology.Edge) bool {
		key, keyed := p.index.Key(e)
		return keyed && !key.IsForAssembly()
	}
	for _, e := range p.index.Out(name) {
		to := p.role(e.To)
		// missingRole stands for a sink that is not in the pipeline file, but is supplied by the calling command.
		// runMode.Together means that this sink stores each result contiguously.
		writesStream := to.writesVerbatim() || to == missingRole && p.runMode.Together
		if e.Port == "" && (!writesStream || splitsByKey(e) || p.index.LossyOf(e) != "" || len(p.index.In(e.To)) > 1) {
			return false, false
		}
	}
	hasSeveralResults := r.Nodes > 1 || slices.ContainsFunc(p.index.In(name), splitsByKey)
	// KindTotal is the final stage of an aggregate, whose output is never written byte for byte.
	return r.kind != KindTotal && (p.runMode.Together || !hasSeveralResults), hasSeveralResults || r.Every > 0
}

// writesVerbatim reports whether the role is a sink that writes a single stream of exactly the bytes that it receives.
func (r *roleInfo) writesVerbatim() bool {
	return r.sinkTraits.WritesByteStream() && !r.sinkTraits.ByLine && r.Nodes < 2
}

// Ship prepares f to run on nodes that were started with --allow-exec and lack the pipeline file. It serializes each
// program, built-in step, endpoint and merge into topology.Role.Spec, so that the Raft log carries it to those nodes.
func Ship(f *pipefile.File) error {
	p := buildPlan(f, RunMode{})
	for i, role := range f.Pipeline.Roles {
		if !f.IsShippable(role.Name) {
			continue
		}
		var verbatimSinks []string
		for _, e := range p.index.Out(role.Name) {
			if role.Kind == topology.KindWhole && p.role(e.To).writesVerbatim() {
				verbatimSinks = append(verbatimSinks, e.To)
			}
		}
		slices.Sort(verbatimSinks)
		spec, err := f.EncodeSpec(role.Name, verbatimSinks)
		if err != nil {
			return fmt.Errorf("role %s: %w", role.Name, err)
		}
		f.Pipeline.Roles[i].Spec = spec
	}
	// A command may run a pipeline repeatedly. Each such pass has a numbered name, which is valid only once the pipeline
	// names the command's node as its owner. That is not set yet, so validate the pipeline under its name without the
	// number.
	firstPass := f.Pipeline
	firstPass.Name = topology.FirstPass(firstPass.Name)
	return firstPass.Validate()
}

// Adopt returns a plan in which the named role uses the settings of logged, the pipeline in the Raft log, instead of
// those of the local file. It returns p itself if the role needs no change.
func (p *Plan) Adopt(logged topology.Pipeline, name string) (*Plan, error) {
	f, err := pipefile.AdoptOnNode(p.file, logged, name)
	switch {
	case err != nil:
		return nil, err
	case f == p.file:
		return p, nil
	}
	if err := p.checkMetaAvailable(name, f.Roles[name]); err != nil {
		return nil, err
	}
	return buildPlan(f, p.runMode), nil
}
