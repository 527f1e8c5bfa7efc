package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/prune"
	"weir/internal/connector/kinds"
	"weir/internal/run/again"
	"weir/internal/state/host"
	"weir/internal/state/store"
	"weir/node/job"
	"weir/node/spec"
	"weir/node/tap"
	"weir/node/whole"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// AssembleOptions says where a role of a pipeline file runs.
type AssembleOptions struct {
	Node    topology.NodeID // stands for {node} in the names of files
	DataDir string          // keeps the input of roles that need all of it; "" = a temporary directory does
	Stdin   io.Reader       // of a stdin tap; nil = os.Stdin
	Stdout  io.Writer       // of a stdout sink; nil = os.Stdout
	Keep    bool            // a sink renames the file of an earlier run; false: the sink replaces the file
	Log     *slog.Logger    // nil = discard
	Funcs   funcFinder      // a Funcs: the code of roles with the key go; nil: such roles are refused

	// Memory is that of each node, in bytes, if all nodes of the pipeline are in this process and have these options; else 0. Taps then
	// fit their blocks to the input and the machine.
	Memory int64

	// Prune lets roles leave out the fields that no later step reads. Set it only if one node runs all roles as they were assembled, and
	// keeps no dead letters. It has no effect with a DataDir.
	Prune bool

	// Together says that the caller's sinks keep the records of each source together, as that of weir mapreduce does. A role of mode
	// whole then passes on its result to the byte, also if it has several nodes.
	Together bool

	// Spread fits the blocks of a tap to the workers of a cluster, in a run that is never resumed; nil: nothing does.
	Spread *tap.Spread

	// Whole lets the simulator change the settings of a whole role, such as its disk; nil: nothing does.
	Whole interface{ Adapt(*whole.Config) }

	wholeRun *whole.Run  // runs the program of a whole role; nil: that of the file
	gate     *prune.Gate // of a tap whose blocks may be pruned
}

// Assemble makes a role of f, named "role" or "pipeline/role". Its error is a *stream.ConfigError where a program cannot be run.
// When Assemble returns, the file of a sink is open, locked and unchanged. The node that runs the role closes it.
// The Role of an aggregate has its total in With. A pipeline with a schedule needs Adopting, since a tap lists its input only once.
func Assemble(f *spec.File, role string, opt AssembleOptions) (Role, error) {
	name := strings.TrimPrefix(role, f.Pipeline.Name+"/")
	r, ok := f.Roles[name]
	if !ok {
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(f.Roles)), func(name string) bool { return f.Roles[name].IsTotal() })
		have := strings.Join(names, ", ")
		return Role{}, &usageError{fmt.Sprintf("pipeline %s has no role %s: it has %s", f.Pipeline.Name, name, have)}
	}
	if err := f.Unset(name); err != nil {
		return Role{}, err
	}
	made := Role{
		Name: role, Capacity: r.Capacity, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff), Program: f.Program(name),
		Rate: stream.Rate{PerSecond: r.Rate, Lines: r.HTTP == nil}, Gather: gatherOf(r), Sharing: sharingOf(r),
	}
	if err := readsOutput(f, r); err != nil {
		return Role{}, err
	}
	for _, other := range f.Roles { // a record may be with each of them
		made.Patience = max(made.Patience, other.Deadline)
		made.Pauses += stream.Backoff(other.Backoff).OrDefault().Longest(cmp.Or(other.Attempts, stream.AttemptsDefault))
	}
	var err error
	switch {
	case r.Tap != nil:
		if prunedChainFrom(f, name, opt).last != "" || columnChainFrom(f, name, opt).last != "" {
			opt.gate = prune.NewGate()
			made.Pruning = opt.gate
		}
		made.Counted = again.CountedOf(f, name)
		made.Tap, err = assembleTap(f, name, r, opt)
	case r.Sink != nil:
		made.Sink, err = assembleSink(f, name, r, opt)
	case r.HTTP != nil:
		made.Handler, err = worker.HTTP(worker.HTTPConfig{
			URL: string(r.HTTP.URL), Header: r.HTTP.Headers(), Timeout: r.HTTP.Timeout, Role: name, Document: r.Document,
			Tombstones: passesTombstones(f, name), Batch: r.Batch,
			Method: r.HTTP.Method, Dead: r.HTTP.Dead, Retry: r.HTTP.Retry, Attempts: r.Attempts, Capacity: r.Requests(), RecordMax: f.Pipeline.RecordMax,
		})
	case r.Kind() == topology.KindMerge:
		made.Handler = worker.Merge(worker.MergeConfig{
			Object: r.Merge.As == "object", Array: r.Merge.As == "array", Tombstones: passesTombstones(f, name),
			Conflict: r.Merge.Conflict, Sep: r.Merge.Sep, Lines: f.MergesLines(name), RecordMax: f.Pipeline.RecordMax,
		})
	case r.Stateful():
		made.Shard = assembleStateful(f, name, opt)
	case r.Mode == topology.KindWhole:
		made.Tap, made.Sink, err = assembleWhole(f, name, r, opt)
		if r.Sharded() {
			made.Shard = assembleWholeShard(f, name, opt)
		}
	case r.Step != nil:
		err = assembleStep(f, name, &made, opt)
	default:
		err = assembleProgram(f, name, &made, opt)
	}
	if err != nil {
		return Role{}, fmt.Errorf("role %s: %w", name, err)
	}
	if r.Batch != nil {
		fitBatches(r, &made)
	}
	if made.Tap != nil && r.Records != "file" {
		made.Cut = cutter(f, name, made, opt)
	}
	return made, nil
}

// assembleProgram gives a role the handler that runs its program.
func assembleProgram(f *spec.File, name string, made *Role, opt AssembleOptions) (err error) {
	r := f.Roles[name]
	procs := cmp.Or(r.Procs, platform.CPUs())
	window := procs
	if r.Mode != topology.KindEach {
		window *= worker.WindowRecords
	}
	if r.Mode == topology.KindLine {
		made.HandlerLoops = procs // a process has one batch at a time
	}
	made.Procs, made.Capacity = procs, cmp.Or(r.Capacity, window)
	made.Handler, err = worker.New(worker.Config{
		Exec: r.Exec, Sh: r.Sh, Dir: f.Dir, Env: r.Environ(), Line: r.Mode == topology.KindLine, Frame: r.Mode == topology.KindFrame,
		Deadline: r.Deadline, Attempts: r.Attempts, Document: r.Document, Tombstones: passesTombstones(f, name),
		Procs: procs, OK: r.OK, RecordMax: f.Pipeline.RecordMax, BlockMax: largeBlocks(f, name, opt),
		Pipeline: f.Pipeline.Name, Role: name, Node: string(opt.Node),
		Batch: r.Batch, Log: opt.Log,
	})
	return err
}

// cutter returns the Cut of a tap or a whole role. It keeps what it has made last, since a tap knows whether it was opened before.
func cutter(f *spec.File, name string, made Role, opt AssembleOptions) func(string) (stream.Tap, stream.Sink, error) {
	r := f.Roles[name]
	needsLines := r.Records == "line" && !r.AnyRecords
	var err error
	return func(records string) (stream.Tap, stream.Sink, error) {
		if needsLines && records == "block" {
			return nil, nil, errors.New("it has begun with records: block, and this file needs lines: write records: block there, or begin anew")
		}
		if records != r.Records {
			if r.Records = records; r.Tap == nil {
				made.Tap, made.Sink, err = assembleWhole(f, name, r, opt)
			} else {
				made.Tap, err = assembleTap(f, name, r, opt)
			}
		}
		return made.Tap, made.Sink, err
	}
}

// sharingOf says how the nodes of a role may help each other. A built-in step has no side effects, so its work may always be repeated.
func sharingOf(r spec.Role) stream.Sharing {
	builtIn := r.Step != nil && r.Step.Go == "" && !r.Stateful() && r.Step.Lookup == nil // Each node has its own version of a table.
	return stream.Sharing{Lines: r.Mode == topology.KindLine && r.Document == nil, Speculate: r.Speculate || builtIn}
}

// gatherOf says which records a role waits for; nil: none.
func gatherOf(r spec.Role) *stream.Gather {
	switch {
	case r.Merge != nil:
		return &stream.Gather{Any: r.Merge.Any, Timeout: r.Merge.Timeout}
	case r.Order:
		return &stream.Gather{Order: true}
	}
	return nil
}

// exec makes a role of a command that the log has. Only weir mapreduce of an earlier release puts one there. Its files are gone when the role ends.
func (n *Node) exec(p topology.Pipeline, r topology.Role) (Role, error) {
	made := spec.Role{Sh: r.Sh, Mode: r.Kind, Records: r.Records, OK: spec.DefaultOK(nil, r.Sh), Order: r.Gather == topology.GatherOrder}
	f := &spec.File{Pipeline: p, Roles: map[string]spec.Role{r.Name: made}}
	return Assemble(f, p.Name+"/"+r.Name, AssembleOptions{Node: n.self.ID, Log: n.log, Together: true})
}

// process makes a role of a pipeline of registered processors.
func (n *Node) process(p topology.Pipeline, r topology.Role) (Role, error) {
	made := Role{Name: p.Name + "/" + r.Name}
	switch {
	case r.Jobs != nil:
		made.Tap = new(job.Tap)
	case r.Kind == topology.KindSink:
		made.Sink = new(job.Sink)
	default:
		made.Handler = n.processors.Handler(p, r)
	}
	return made, nil
}

func assembleWhole(f *spec.File, name string, r spec.Role, opt AssembleOptions) (stream.Tap, stream.Sink, error) {
	cfg, err := wholeConfig(f, name, name, r, opt)
	if err != nil {
		return nil, nil, err
	}
	return whole.New(cfg)
}

// assembleWholeShard returns what runs a whole role over the store of one of its shards.
func assembleWholeShard(f *spec.File, name string, opt AssembleOptions) host.Open {
	return func(st store.Store, shard host.Shard) (stream.SpoolTap, stream.Sink, error) {
		r := f.Roles[name]
		r.Records = cmp.Or(shard.Records, r.Records)
		cfg, err := wholeConfig(f, name, fmt.Sprint(name, "@", shard.Index), r, opt)
		if err != nil {
			return nil, nil, err
		}
		return whole.Over(cfg, st, shard.Kept)
	}
}

// wholeConfig describes a whole role. Its files are in dir, below the pipeline's part of the data directory.
func wholeConfig(f *spec.File, name, dir string, r spec.Role, opt AssembleOptions) (whole.Config, error) {
	zone, err := time.LoadLocation(r.Zone)
	if err != nil {
		return whole.Config{}, &stream.ConfigError{Err: err}
	}
	cfg := whole.Config{
		Node: string(opt.Node), Every: r.Every, Zone: zone, Attempts: r.Attempts, Backoff: stream.Backoff(r.Backoff).OrDefault(), Log: opt.Log,
		Tap: tap.Config{Block: r.Records == "block", RecordMax: f.Pipeline.RecordMax, Log: opt.Log},
	}
	late := again.LateOf(f, name)
	cfg.Replaces = late != again.Apart
	cfg.Accumulates = late == again.Added
	cfg.Exact, cfg.Beside = toBytes(f, name, opt.Together)
	if opt.DataDir != "" {
		cfg.Dir = filepath.Join(opt.DataDir, "whole", f.Pipeline.Name, dir)
	}
	switch {
	case r.IsTotal():
		err = addUp(&cfg, r.Step.Aggregate)
	case opt.wholeRun != nil:
		cfg.Run = *opt.wholeRun
	default:
		cfg.Run, err = wholeRun(f, name, opt)
	}
	if err != nil {
		return whole.Config{}, err
	}
	if opt.Whole != nil {
		opt.Whole.Adapt(&cfg)
	}
	return cfg, nil
}

// wholeRun returns what runs the program of a whole role once.
func wholeRun(f *spec.File, name string, opt AssembleOptions) (whole.Run, error) {
	r := f.Roles[name]
	return worker.Reads(worker.Config{
		Exec: r.Exec, Sh: r.Sh, Dir: f.Dir, Env: r.Environ(), OK: r.OK,
		Pipeline: f.Pipeline.Name, Role: name, Node: string(opt.Node), Log: opt.Log,
	})
}

// toBytes returns Exact and Beside of a whole.Config: whether only files and stdout get the results of a role, each in one piece, and
// whether they get several results.
func toBytes(f *spec.File, name string, together bool) (exact, beside bool) {
	x, r := f.Pipeline.Index(), f.Roles[name]
	several := r.Nodes > 1
	for _, e := range x.In(name) {
		key, keyed := x.Key(e)
		several = several || keyed && !key.Gathers()
	}
	for _, e := range x.Out(name) {
		to, known := f.Roles[e.To]
		sink := kinds.OfSink(to.Sink)
		writes := sink.Bytes() && !sink.ByLine || !known && together
		key, keyed := x.Key(e)
		if e.Port == "" && (!writes || to.Nodes > 1 || keyed && !key.Gathers() || x.LossyOf(e) != "" || len(x.In(e.To)) > 1) {
			return false, false
		}
	}
	return !r.IsTotal() && (together || !several), several || r.Every > 0
}
