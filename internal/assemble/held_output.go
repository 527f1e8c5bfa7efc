package assemble

// This file gives a run access to the outputs that it publishes itself, instead of leaving that to their sinks. Env.HeldSinks
// lists those sinks.

import (
	"cmp"
	"context"
	"strings"

	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/stream"
	"weir/topology"
)

// FileOutputs returns the output of a file sink on each of the given nodes, or its only one.
func FileOutputs(p *plan.Plan, sink string, nodes []string) []write.Output {
	return kinds.FileOutputs(p.File().Roles[sink].Sink, p.File().Pipeline.Name, p.File().Dir, nodes)
}

// SettleHeldOutput gives the hidden Parquet files of a held sink their final names, or deletes them. The run must have had no data
// directory, and its nodes must have stopped.
func SettleHeldOutput(p *plan.Plan, sink string, nodes []string, publishes bool) error {
	if !strings.Contains(p.Traits(sink).Sink.File, "{node}") {
		nodes = []string{""}
	}
	for _, node := range nodes {
		role, err := BuildRole(p, sink, Env{Node: topology.NodeID(node)})
		if err != nil {
			return err
		}
		if file, ok := role.Sink.(stream.FileSink); ok && publishes {
			err = file.Begin(context.Background(), false)
		}
		if file, ok := role.Sink.(interface{ AbandonOutput() }); ok && (!publishes || err != nil) {
			file.AbandonOutput()
		}
		if err := cmp.Or(role.Sink.Close(), err); err != nil {
			return err
		}
	}
	return nil
}
