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

// Adapt puts a whole role on the node's simulated disk, and has what plays the role print its result.
func (s *seat) Adapt(cfg *whole.Config) {
	cfg.Disk = s.life.disk.System()
	step, program := cfg.Print, cfg.Run
	part := check.NameOf(topology.NodeID(cfg.Node)) // It names the node or the shard.
	cfg.Print = func(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
		text, err := io.ReadAll(stdin) // Virtual time stands still until this pipe is empty.
		if err != nil {
			return err
		}
		switch s.run.p.castOf(s.role) {
		case castStep:
			return step(ctx, bytes.NewReader(text), stdout)
		case castMock:
			text = []byte(s.run.p.opt.Replies[s.role])
		case castProgram:
			if text, err = s.runWhole(ctx, part, program, text); err != nil {
				return err
			}
		}
		_, err = stdout.Write(text)
		return err
	}
}

// runWhole runs a program over an input, and notes what it prints.
func (s *seat) runWhole(ctx context.Context, part string, program whole.Run, input []byte) ([]byte, error) {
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
	failed := s.run.cfg.RealTime.call(ctx, func(ctx context.Context) error { return program(ctx, stdin, stdout) })
	text, err := os.ReadFile(stdout.Name())
	if err := errors.Join(failed, err); err != nil {
		return nil, err
	}
	s.run.mu.Lock()
	defer s.run.mu.Unlock()
	if s.run.printed[s.role] == nil {
		s.run.printed[s.role] = make(map[string]string)
	}
	s.run.printed[s.role][part] = string(text)
	return text, nil
}

// watchWhole has the run watch what a whole role takes and holds. All simulated nodes know shards, so a role that can have them does.
func (s seat) watchWhole(made *node.Role) {
	if made.Shard != nil {
		made.Shard = s.watchShards(made.Shard)
		return
	}
	if spool, ok := made.Tap.(stream.SpoolTap); ok {
		s.life.spools[s.role] = spool
	}
	if file, ok := made.Sink.(stream.FileSink); ok {
		made.Sink = struct {
			stream.Sink
			stream.FileSink
		}{&wholeInput{Sink: made.Sink, seat: s}, file}
	}
}

// wholeInput takes the input of a whole role at the pace of its node.
type wholeInput struct {
	stream.Sink
	seat
	stored bool // It goes to a store, whose files are not on the simulated disk.
}

// Write notes the records before they are written, since the role may keep a part of a write that fails.
func (w *wholeInput) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	return w.pace.Work(ctx, func() error {
		if w.stored && w.life.disk.StateDisk() == nil { // The store finds a worse fault by itself.
			w.life.disk.AwaitSync()
		}
		r := w.run
		r.mu.Lock()
		for i := range records {
			of := r.rootLocked(records[i].ID)
			r.keepLocked(place{w.role, false, of}, &records[i], "", true)
			r.note(check.EventSunk, w.life, w.role, of, &records[i])
		}
		r.mu.Unlock()
		return w.Sink.Write(ctx, records, seen)
	})
}
