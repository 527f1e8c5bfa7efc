package pipe

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"

	"weir/internal/base/bytesize"
	"weir/internal/base/spillbuffer"
	"weir/internal/cmdchain"
	"weir/stream"
)

// writer is the sink. It writes the output of one block after the other. That of the block whose turn it is passes through, and the others wait here. An
// ordered role would not do: it gets nothing of a block before the commands have ended, so all their output would have to fit into memory.
// The pieces of a block come in order, since those of an attempt take one link.
type writer struct {
	*segment
	out *os.File

	turn    uint64             // the block whose output is written
	begun   bool               // some of that is
	waiting map[uint64]*output // by block
	held    int64              // bytes of these in memory
	spilled int64              // and in files
	broken  error
}

// output is what has come of a block before its turn.
type output struct {
	pieces [][]byte
	file   spillbuffer.File // has what follows the pieces
	bytes  int64            // of both
	next   int              // the number of the next piece
	ended  bool
	failed *cmdchain.CommandError
}

// Load has nothing: no earlier run has written anything.
func (*writer) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write takes pieces. Its first error ends the run.
func (s *writer) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for i := 0; i < len(rs) && s.broken == nil; i++ {
		if s.broken = s.take(&rs[i]); s.broken != nil {
			s.end(s.broken)
		}
		s.spill.update(func() {
			s.spill.bytes = s.spilled
			s.spill.turn = s.turn
		})
	}
	return nil // else the node would report the error too
}

// take writes or keeps a piece, and then writes all whose turn has come.
func (s *writer) take(r *stream.Record) error {
	at, open := s.spanOf(r.ID.Seq)
	o := s.waiting[r.ID.Seq]
	if !open || o != nil && o.ended {
		return nil // a node has died before the ack of the block, and another one has run it again
	}
	if o == nil {
		o = new(output)
		s.waiting[r.ID.Seq] = o
	}
	var number int
	if number, o.ended, o.failed = cmdchain.ParseChunkHeaders(r); number != o.next { // the node has dropped it if it is the same again
		again := &cmdchain.CommandError{Code: 1, Reason: "a node was lost in the middle of their output, and the commands printed something else on the next node"}
		return cmp.Or(o.failed, again).WithLineRange(at.firstLine, at.lastLine)
	}
	o.next++
	if s.cfg.Unordered && !s.begun {
		s.turn = r.ID.Seq
	}
	if r.ID.Seq != s.turn {
		return s.keep(o, r.Body)
	}
	if _, err := s.out.Write(r.Body); err != nil {
		return err
	}
	s.passed += int64(len(r.Body))
	for s.begun = true; o.ended; s.begun = true {
		if err := s.written(s.turn, o.failed); err != nil {
			return err
		}
		delete(s.waiting, s.turn)
		if o = s.advance(); o == nil {
			return nil
		}
		if err := s.write(o); err != nil {
			return err
		}
	}
	return nil
}

// advance gives the turn to the next block, and returns what has come of it; nil: nothing has.
func (s *writer) advance() *output {
	s.turn, s.begun = s.turn+1, false
	if s.cfg.Unordered {
		for seq, o := range s.waiting {
			if s.turn = seq; o.ended {
				break
			}
		}
	}
	return s.waiting[s.turn]
}

// keep keeps a piece in memory, or in a file without a name if too much is there.
func (s *writer) keep(o *output, piece []byte) error {
	o.bytes += int64(len(piece))
	if o.file.Size() == 0 && s.held+int64(len(piece)) <= s.cfg.Memory/2 || len(piece) == 0 {
		o.pieces, s.held = append(o.pieces, copyOf(piece)), s.held+int64(len(piece))
		return nil
	}
	s.spilled += int64(len(piece))
	if most := spillFactor * s.spill.limit; s.spilled > most {
		return fmt.Errorf("more than %v of output waits for a slow block: raise --memory", bytesize.Bytes(most))
	}
	if _, err := o.file.Write(piece); err != nil {
		return fmt.Errorf("keep output until its turn: %w: set TMPDIR, or raise --memory", err)
	}
	return nil
}

// copyOf copies a piece.
func copyOf(piece []byte) []byte {
	if len(piece) < cmdchain.ChunkBytes {
		return bytes.Clone(piece)
	}
	return append(cmdchain.NewChunk(), piece...)
}

// write writes what was kept of a block.
func (s *writer) write(o *output) error {
	s.passed += o.bytes
	for _, piece := range o.pieces {
		s.held -= int64(len(piece))
		if _, err := s.out.Write(piece); err != nil {
			return err
		}
		cmdchain.FreeChunk(piece)
	}
	o.pieces = nil
	s.spilled -= o.file.Size()
	return o.file.Drain(s.out)
}

// Close drops what still waits.
func (s *writer) Close() error {
	for _, o := range s.waiting {
		o.file.Reset()
	}
	clear(s.waiting)
	return nil
}
