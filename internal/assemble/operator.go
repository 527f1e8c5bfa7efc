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

// openOperator runs a step with state over the store of its shard. The graph may have changed since the node read its file, so what
// depends on that comes from the cluster's log.
func (b *builder) openOperator(st store.Store, shard shardhost.Shard) (stream.SpoolTap, stream.Sink, error) {
	r := b.plan.File().Roles[b.name]
	inputs := newWindowInputs(shard, b.plan, b.plan.EndsWithStdin() && isRegular(cmp.Or[io.Reader](b.Stdin, os.Stdin)))
	logged, _ := shard.State().Pipeline(shard.Pipeline)
	cfg := b.plan.StepConfig(b.name)
	cfg.Log = b.Log
	cfg.OneToOne = shard.Records == plan.Lines
	cfg.Endless = b.plan.LoggedKeysExpire(logged.Whole(), b.name) && !inputs.ends
	cfg.Inputs = inputs.get
	cfg.Flow = shard.Flow
	cfg.DeadRow = deadRow(shard)
	cfg.Hooks = shard.Hooks
	cfg.SpillDir = b.DataDir
	op, err := step.NewOperator(cfg)
	if err != nil {
		return nil, nil, &stream.ConfigError{Err: err}
	}
	oc := operator.Config{
		Role: b.name, Format: step.StateFormat(r.Step), Kept: shard.Kept,
		HoldAcks: b.plan.LoggedHoldsAcks(logged.Whole(), b.name),
		HasEdge: func(port string) bool {
			p, known := shard.State().Pipeline(shard.Pipeline)
			return known && slices.ContainsFunc(p.Graph.Edges, func(e topology.Edge) bool { return e.From == b.name && e.Port == port })
		},
	}
	if plan.ReceivesJobsIn(logged.Whole(), b.name) { // An ack may end the job, and later roles drop the records of a job that has ended.
		oc.UntilAck = jobs.HeaderJob
	}
	return operator.New(st, op, oc)
}

// isRegular reports whether r is a regular file.
func isRegular(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

// deadRow returns step.Config.DeadRow. The ID follows from the row, so a repeated attempt makes the same letter.
func deadRow(shard shardhost.Shard) func(context.Context, []byte, error) error {
	if shard.Dead == nil {
		return nil
	}
	return func(ctx context.Context, row []byte, why error) error {
		sum := xxh3.Hash(row)
		id := stream.ID{Source: stream.SourceID(shard.Pipeline, shard.Role, ""), Path: sum, Sum: sum}
		record := stream.Record{ID: id, From: shard.Role, Attempt: 1, Out: stream.Out{Body: row}}
		return shard.Dead(ctx, stream.Letter{Pipeline: shard.Pipeline, Role: shard.Role, Record: record, Reason: why.Error()})
	}
}
