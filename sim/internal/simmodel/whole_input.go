package simmodel

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"weir/internal/whole"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// Adapt changes the configuration of a whole-input role (mode: whole) so that the role can run in the simulation. Such a
// role spools all its input, and then runs a program over it. ri is that role on one simulated node, and ri.run records
// what all nodes have done in this simulated run.
//
// Adapt makes the spool's real files subject to the faults of the node's simulated disk. It also replaces the program by
// a function whose result depends on how the role is simulated. The function runs the built-in step, runs the user's real
// program, or returns the fixed reply that one of the pipeline's tests gives as the role's mock. If none of these
// applies, it returns its input.
func (ri *roleInstance) Adapt(cfg *whole.Config) {
	cfg.Disk = ri.node.disk.System() // System returns a disk of real files.
	// The role's work is either a Go function in this process (cfg.Print) or an external program (cfg.Run). cfg.Print takes
	// precedence, so setting it below replaces both.
	builtinStep, program := cfg.Print, cfg.Run
	// cfg.Node names the node or the shard that holds the input. A simulated node may get a new ID at each restart, such as
	// "work-1.3". NameOf reduces that to "work-1", which is the same in all runs.
	nodeOrShard := check.NameOf(topology.NodeID(cfg.Node))
	cfg.Print = func(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
		text, err := io.ReadAll(stdin)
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
// returns the output. It also stores that, so that a comparison with the reference run can reveal a program that is not
// deterministic.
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

// observeStatefulRole wraps parts of nodeRole, so that ri.run can record what input a role with state receives and holds.
// If nodeRole.Shard is set, the role keeps its state in shards, since all simulated nodes support them. Otherwise the role
// has a spool, which its Sink writes and its Tap reads.
func (ri roleInstance) observeStatefulRole(nodeRole *node.Role) {
	if nodeRole.Shard != nil {
		nodeRole.Shard = ri.observeShards(nodeRole.Shard)
		return
	}
	if spool, ok := nodeRole.Tap.(stream.SpoolTap); ok {
		ri.node.spoolTaps[ri.role] = spool
	}
	// The wrapper must keep the sink's optional FileSink methods, which the node looks for by type assertion.
	if file, ok := nodeRole.Sink.(stream.FileSink); ok {
		nodeRole.Sink = struct {
			stream.Sink
			stream.FileSink
		}{&observedInput{Sink: nodeRole.Sink, roleInstance: ri}, file}
	}
}

// observedInput wraps the sink through which a role with state receives its input. It records the input in the simulated
// run, and applies the faults that the scenario injects into the node's work.
type observedInput struct {
	stream.Sink
	roleInstance
}

// Write records the input before passing it on. Even a write that fails may leave some records in the role's state, so
// all of them must count as input.
func (in *observedInput) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	return in.runAttempts(ctx, records, func([]*attempt) error {
		r := in.run
		r.mu.Lock()
		for i := range records {
			src := r.sourceRecordLocked(records[i].ID)
			// Count the record's lines as input of the role. In the destination, false means that they are not dead letters. The last
			// two arguments say that no sink's storage is involved, and that a record whose ID was seen before is ignored.
			r.storeRecordLocked(destination{in.role, false, src}, &records[i], "", true)
			// EventSunk is the history's event for a record that a sink writes.
			r.addEventLocked(check.EventSunk, in.node, in.role, src, &records[i])
		}
		r.mu.Unlock()
		return in.Sink.Write(ctx, records, seen)
	})
}
