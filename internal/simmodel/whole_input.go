package simmodel

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"weir/node"
	"weir/node/whole"
	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// Adapt prepares a whole-input role (mode: whole), which spools all its input and then runs a program over it, for the
// simulation. It makes the spool's real files subject to the faults of the node's simulated disk. It also replaces the
// program by a function that produces the result: from the real step or program, from a mock, or from the input itself.
func (ri *roleInstance) Adapt(cfg *whole.Config) {
	cfg.Disk = ri.node.disk.System()
	// Print is a program that is a function in this process, and takes precedence over Run, an external one.
	builtinStep, program := cfg.Print, cfg.Run
	nodeOrShard := check.NameOf(topology.NodeID(cfg.Node))
	cfg.Print = func(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
		text, err := io.ReadAll(stdin) // Virtual time stands still until this pipe has been drained.
		if err != nil {
			return err
		}
		switch ri.run.pipeline.implOf(ri.role) {
		case implRealStep:
			return builtinStep(ctx, bytes.NewReader(text), stdout)
		case implMock:
			text = []byte(ri.run.pipeline.opt.Replies[ri.role])
		case implRealProgram:
			if text, err = ri.runWholeProgram(ctx, nodeOrShard, program, text); err != nil {
				return err
			}
		}
		_, err = stdout.Write(text)
		return err
	}
}

// runWholeProgram runs the real program of a whole-input role over input, outside the simulation's virtual time. It
// returns the output, and also stores it for comparison with other runs.
func (ri *roleInstance) runWholeProgram(ctx context.Context, nodeOrShard string, program whole.Run, input []byte) ([]byte, error) {
	var files [2]*os.File
	for i := range files {
		f, err := os.CreateTemp("", "weir-sim-")
		if err != nil {
			return nil, err
		}
		defer os.Remove(f.Name())
		defer f.Close()
		files[i] = f
	}
	stdin, stdout := files[0], files[1]
	if _, err := stdin.WriteAt(input, 0); err != nil {
		return nil, err
	}
	runErr := ri.run.cfg.RealTime.callWithContext(ctx, func(ctx context.Context) error { return program(ctx, stdin, stdout) })
	text, err := os.ReadFile(stdout.Name())
	if err := errors.Join(runErr, err); err != nil {
		return nil, err
	}
	ri.run.mu.Lock()
	defer ri.run.mu.Unlock()
	if ri.run.wholeResults[ri.role] == nil {
		ri.run.wholeResults[ri.role] = make(map[string]string)
	}
	ri.run.wholeResults[ri.role][nodeOrShard] = string(text)
	return text, nil
}

// observeStatefulRole lets the Run record what input a stateful role receives and holds. All simulated nodes support
// shards, so a role that can be sharded always is.
func (ri roleInstance) observeStatefulRole(built *node.Role) {
	if built.Shard != nil {
		built.Shard = ri.observeShards(built.Shard)
		return
	}
	if spool, ok := built.Tap.(stream.SpoolTap); ok {
		ri.node.spools[ri.role] = spool
	}
	if file, ok := built.Sink.(stream.FileSink); ok {
		built.Sink = struct {
			stream.Sink
			stream.FileSink
		}{&observedInput{Sink: built.Sink, roleInstance: ri}, file}
	}
}

// observedInput wraps the sink through which a stateful role receives its input. It records the input in the Run, and
// applies the faults that the scenario injects into the node's work.
type observedInput struct {
	stream.Sink
	roleInstance
	sharded bool // the input goes to a shard's store, whose files are not on the simulated disk
}

// Write records the input before passing it on, because the role may keep part of a write that fails.
func (in *observedInput) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	return in.faults.Work(ctx, func() error {
		// Wait as long as a sync takes, unless the disk is full or hung (StateDisk fails), which the store detects itself.
		if in.sharded && in.node.disk.StateDisk() == nil {
			in.node.disk.AwaitSync()
		}
		r := in.run
		r.mu.Lock()
		for i := range records {
			src := r.sourceRecordLocked(records[i].ID)
			// Record the lines as input of the role, not as dead letters. They belong to no sink's store, and are deduplicated.
			r.storeRecordLocked(destination{in.role, false, src}, &records[i], "", true)
			r.addEventLocked(check.EventSunk, in.node, in.role, src, &records[i])
		}
		r.mu.Unlock()
		return in.Sink.Write(ctx, records, seen)
	})
}
