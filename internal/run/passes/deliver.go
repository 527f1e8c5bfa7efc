package passes

import (
	"context"
	"fmt"

	"weir/internal/connector"
	"weir/internal/run/local"
	"weir/node"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// Deliver gives each sink what is held for it. Call it when the last pass has finished and its node has ended. Each sink gets a pipeline on
// a node of its own in this process, so it retries and fails as in any run. cfg has the secret, memory and log of such a node.
func (r *Run) Deliver(ctx context.Context, cfg node.Config) error {
	if r == nil {
		return nil
	}
	if r.pass > 1 {
		if err := r.input.unchanged(); err != nil {
			return fmt.Errorf("a node was lost, and %w: run this again", err)
		}
	}
	for _, k := range r.sinks {
		if len(k.held.files) == 0 {
			continue
		}
		if err := k.deliver(ctx, cfg); err != nil {
			return err
		}
	}
	return nil
}

func (k *keeper) deliver(ctx context.Context, cfg node.Config) error {
	tap := "held"
	if tap == k.name {
		tap = "result"
	}
	f := &spec.File{
		Pipeline: topology.Pipeline{Name: k.run.first.Name, RecordMax: k.run.first.RecordMax},
		Roles:    map[string]spec.Role{tap: {Tap: &spec.Tap{Stdin: true}}, k.name: {Sink: &spec.Sink{Discard: true}, Order: true}},
	}
	f.Pipeline.Graph.Edges = []topology.Edge{{From: tap, To: k.name}}
	if err := f.Resolve(); err != nil {
		return err
	}
	to := k.role
	to.Sink, to.Gather = opened{to.Sink}, &stream.Gather{Order: true}
	if buffer, ok := k.role.Sink.(stream.BufferedSink); ok {
		to.Sink = openedBuffer{to.Sink, buffer}
	}
	cfg.Roles = []node.Role{{Name: tap, Tap: &k.held, Patience: to.Patience, Pauses: to.Pauses}, to}
	return local.Run(ctx, f.Pipeline, cfg)
}

// opened is a sink that has begun, and that Run.Close closes.
type opened struct{ stream.Sink }

func (opened) Close() error { return nil }

// openedBuffer is an opened sink that stores nothing unless it is flushed.
type openedBuffer struct {
	stream.Sink
	stream.BufferedSink
}

func (s openedBuffer) Refused(r *stream.Record) stream.FailedLines {
	return connector.Refused(s.BufferedSink, r)
}
