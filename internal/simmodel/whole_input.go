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
// simulation. ri is that role on one simulated node, and ri.run is the Run, which records what all nodes have done.
//
// Adapt makes the spool's real files subject to the faults of the node's simulated disk. It also replaces the program
// by a function that produces the result from the real step, the real program or the fixed reply of a mock. If the role
// has none of these, the function returns its input.
func (ri *roleInstance) Adapt(cfg *whole.Config) {
	cfg.Disk = ri.node.disk.System()
	// The role's work is either a Go function in this process (Print) or an external program (Run). Print takes
	// precedence, so setting it below replaces both.
	builtinStep, program := cfg.Print, cfg.Run
	// cfg.Node names the holder of the input, a node or a shard. NameOf strips the suffix that counts a node's restarts.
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

// observeStatefulRole wraps parts of built, so that the Run can record what input a stateful role receives and holds.
// built.Shard is set if the role can keep its state in shards. It then always does, because all simulated nodes support
// them. Otherwise the role has a spool, which its Sink writes and its Tap reads.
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
		// Since the store bypasses the simulated disk, imitate the delay of a sync here. Skip that if the disk is full or hung,
		// which StateDisk reports as an error, because the store detects those faults itself.
		if in.sharded && in.node.disk.StateDisk() == nil {
			in.node.disk.AwaitSync()
		}
		r := in.run
		r.mu.Lock()
		for i := range records {
			src := r.sourceRecordLocked(records[i].ID)
			// Record the lines as input of the role. The arguments mean that they are not dead letters (false), that they belong to
			// no sink's store (""), and that a record with a known ID is dropped (true).
			r.storeRecordLocked(destination{in.role, false, src}, &records[i], "", true)
			// EventSunk is the history's event for a record that a sink writes.
			r.addEventLocked(check.EventSunk, in.node, in.role, src, &records[i])
		}
		r.mu.Unlock()
		return in.Sink.Write(ctx, records, seen)
	})
}
