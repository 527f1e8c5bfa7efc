package assemble

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/jobs"
	"weir/internal/plan"
	"weir/internal/state/operator"
	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/internal/step"
	"weir/stream"
	"weir/topology"
)

// openOperator opens a stateful step, such as a dedupe or a window over unbounded input, on the state store of its
// shard. The graph may have changed since the node read its file, so everything that depends on the graph comes from
// the Raft log.
func (b *roleBuilder) openOperator(stateStore store.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
	r := b.plan.File().Roles[b.name]
	// The tracker lists the tap partitions that feed the step, which a window needs in order to compute its watermark.
	// Its last argument says that all input is bounded: stdin is the only tap that might not end, and it is a regular file.
	inputTracker := newWindowInputTracker(shard, b.plan, b.plan.EndsWithStdin() && isRegularFile(cmp.Or[io.Reader](b.Stdin, os.Stdin)))
	raftPipeline, _ := shard.State().Pipeline(shard.Pipeline)
	cfg := b.plan.StepConfig(b.name)
	cfg.Log = b.Log
	// If the role's framing (Records) is lines, the step must emit each output line as a record of its own.
	cfg.OneToOne = shard.Records == plan.Lines
	// Endless tells the step that its input is unbounded. The keys of a dedupe expire only over unbounded input, so
	// LoggedKeysExpire answers that question for the graph in the Raft log. That graph includes the roles and edges that are
	// still draining after an edit.
	cfg.Endless = b.plan.LoggedKeysExpire(raftPipeline.WithDraining(), b.name) && !inputTracker.stdinIsFile
	cfg.Inputs = inputTracker.currentInputs
	cfg.Flow = shard.Flow // reports which records are in flight to the step
	cfg.DeadRow = deadRowHandler(shard)
	if shard.Hooks != nil {
		cfg.PlantedBug = string(shard.Hooks.Bug)
	}
	cfg.SpillDir = b.DataDir
	op, err := step.NewOperator(cfg)
	if err != nil {
		return nil, nil, &stream.ConfigError{Err: err}
	}
	opConfig := operator.Config{
		Role: b.name, Format: step.StateFormat(r.Step), Kept: shard.Kept, // Kept reports whether the state is durable.
		CanUseState: step.CanUseState,
		HoldAcks:    b.plan.LoggedHoldsAcks(raftPipeline.WithDraining(), b.name), // Ack an input only when its output is acked.
		HasEdge: func(port string) bool {
			p, known := shard.State().Pipeline(shard.Pipeline)
			return known && slices.ContainsFunc(p.Graph.Edges, func(e topology.Edge) bool { return e.From == b.name && e.Port == port })
		},
	}
	// Records that belong to a job name it in their headers. The step's ack of such a record may finish the job, and
	// downstream roles drop the records of a finished job. UntilAck is therefore set to the prefix of those headers, which
	// makes the operator remove them from any output that it may emit after the ack.
	if plan.ReceivesJobsIn(raftPipeline.WithDraining(), b.name) {
		opConfig.UntilAck = jobs.HeaderJob
	}
	return operator.New(stateStore, op, opConfig)
}

// isRegularFile reports whether r reads from a regular file, as opposed to a pipe or a terminal.
func isRegularFile(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

// deadRowHandler returns the function that stores an output row of an aggregate as a dead letter, for example if the row
// is too large. The ID is derived from the row's content, so a retry produces the same dead letter.
func deadRowHandler(shard shardhost.Shard) func(context.Context, []byte, error) error {
	if shard.Dead == nil {
		return nil // There is nowhere to store dead letters.
	}
	return func(ctx context.Context, row []byte, cause error) error {
		sum := xxh3.Hash(row)
		// A record's ID normally has a hash of how it descends from its source record (Path), and a hash of its body (Sum).
		// A row has no single source record, so the hash of the row serves as both.
		id := stream.ID{Source: stream.SourceID(shard.Pipeline, shard.Role, ""), Path: sum, Sum: sum}
		record := stream.Record{ID: id, From: shard.Role, Attempt: 1, Out: stream.Out{Body: row}}
		return shard.Dead(ctx, stream.Letter{Pipeline: shard.Pipeline, Role: shard.Role, Record: record, Reason: cause.Error()})
	}
}
