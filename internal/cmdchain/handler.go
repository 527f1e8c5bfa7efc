package cmdchain

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"weir/node/pipes"
	"weir/node/tap"
	"weir/stream"
)

// The headers of a piece of a block's output. Only the last piece has an exit code and a reason.
const (
	headerPiece  = "piece"  // its number, from 0
	headerExit   = "exit"   // the exit code of the commands
	headerReason = "reason" // why they failed
)

const (
	// ChunkBytes is the size of each piece of a block's output but the last, which is smaller. A piece ends anywhere, also within a line.
	// So another attempt that prints the same makes the same pieces, and the sink drops those that it has.
	ChunkBytes = 512 << 10
	// firstBytes is the size of the first buffer for output. Thousands of small blocks may run at once.
	firstBytes = 32 << 10
	// holdMin is how much output is held back at least, in bytes, so that a block can be retried. Of a large block it is twice its size.
	holdMin = 1 << 20
	// pacedMin is the smallest block whose pipes are paced, in bytes: four times what a plain pipe holds.
	pacedMin = 256 << 10
	// reasonMax is the most bytes of headerReason: the headers of a record have 4 KiB together.
	reasonMax = 3 << 10
)

// Handler runs commands on blocks, and emits what they print in pieces.
type Handler struct {
	Commands  []Step      // follow each other on each block
	Spans     bool        // a value may span blocks, so the output of a failure is dropped, and the caller runs the rest once
	RecordMax int         // bytes of a line
	End       func(error) // is told of an error that ends the run; nil: the node judges each error

	// Begin is called before each attempt at a block, and end after it. It may be nil.
	Begin func(block uint64) (end func())
	// Pace is called before each piece of a block's output is emitted, and may delay it. It may be nil.
	Pace func(ctx context.Context, block uint64)
}

// pieces has the memory of full pieces, as *[ChunkBytes]byte. Output is held in such, since a buffer that grows would leave garbage.
var pieces = sync.Pool{New: func() any { return new([ChunkBytes]byte) }}

// NewChunk returns an empty piece with room for ChunkBytes.
func NewChunk() []byte { return pieces.Get().(*[ChunkBytes]byte)[:0] }

// FreeChunk lets NewChunk use the memory of a piece again, if it has that size.
func FreeChunk(piece []byte) {
	if cap(piece) == ChunkBytes {
		pieces.Put((*[ChunkBytes]byte)(piece[:ChunkBytes]))
	}
}

// MaxBlockBytes is the most bytes of a block, its final newline included.
func MaxBlockBytes(recordMax int) int { return max(tap.BlockBytesMax, recordMax) + 1 }

// BlockMax is that of the blocks that the handler takes.
func (h *Handler) BlockMax() int { return MaxBlockBytes(h.RecordMax) }

// ParseChunkHeaders returns the number of a piece, whether it is the last of its block, and how the commands failed then; nil: they did not.
func ParseChunkHeaders(r *stream.Record) (number int, last bool, failed *CommandError) {
	number, _ = strconv.Atoi(r.Header[headerPiece])
	exit, last := r.Header[headerExit]
	if code, _ := strconv.Atoi(exit); code != 0 {
		failed = &CommandError{Code: code, Reason: r.Header[headerReason]}
	}
	return number, last, failed
}

// Handle runs them on one block after the other.
func (h *Handler) Handle(ctx context.Context, b *stream.Batch) error {
	return stream.Each(h.HandleBlock).Handle(ctx, b)
}

// HandleBlock runs the commands on a block. If they fail, the block is retried, unless that cannot help or some of its output is on its way.
// After the last attempt its output goes downstream all the same, with the failure.
func (h *Handler) HandleBlock(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.Begin != nil {
		defer h.Begin(r.ID.Seq)()
	}
	p := &printed{em: em, pace: h.Pace, block: r.ID.Seq, buf: make([]byte, 0, firstBytes), hold: max(holdMin, 2*len(r.Body))}
	defer func() { FreeChunk(p.buf) }()
	err := h.run(ctx, r.Body, p)
	header := map[string]string{headerExit: "0"}
	switch f, failed := errors.AsType[*CommandError](err); {
	case err == nil:
	case !failed:
		if _, retry := stream.RetryAfter(err); h.End != nil && (!retry || p.sent > 0) {
			h.End(err)
		}
		return err
	case h.Spans && h.End == nil && p.sent == 0 && r.Attempt < stream.AttemptsDefault && wholeValues(r.Body):
		return errors.New(f.Reason) // The cut is not to blame, so this node of the cluster may be.
	case h.Spans:
		header[headerExit] = strconv.Itoa(f.Code)
		p.full, p.buf = nil, p.buf[:0]
	case p.sent == 0 && f.Code == exitTempfail:
		return stream.Retry(0, err)
	case p.sent == 0 && f.Code != exitData && r.Attempt < stream.AttemptsDefault:
		return errors.New(f.Reason) // without its exit code, which the node would take for its own
	default:
		header[headerExit], header[headerReason] = strconv.Itoa(f.Code), f.Reason[:min(len(f.Reason), reasonMax)]
	}
	if err := p.emitFull(ctx); err != nil {
		return err
	}
	return p.emit(ctx, p.buf, header)
}

// run feeds a block to the commands, and collects their output. Pacing pays only for a large block, and would delay a small one.
func (h *Handler) run(ctx context.Context, block []byte, p *printed) error {
	how := polled
	if len(block) >= pacedMin {
		if lease := pipes.Take(); lease != nil {
			defer lease.Release()
			how = paced
		}
	}
	feed := Step{Pure: true, access: how, Run: func(ctx context.Context, _, out *os.File) error {
		defer InterruptOnCancel(ctx, out)()
		var pace pacer
		for len(block) > 0 {
			n, err := out.Write(block)
			if err := pace.after(ctx, nil, n, err); err != nil {
				return err
			}
			block = block[n:]
		}
		return nil
	}}
	collect := Step{access: how, ended: make(chan struct{}, 1)}
	collect.Run = func(ctx context.Context, in, _ *os.File) error { return p.collect(ctx, in, collect.ended) }
	return Run(ctx, nil, nil, slices.Concat([]Step{feed}, h.Commands, []Step{collect})...)
}

// wholeValues reports whether a block is a sequence of complete JSON values.
func wholeValues(block []byte) bool {
	values := json.NewDecoder(bytes.NewReader(block))
	var value json.RawMessage
	for {
		if err := values.Decode(&value); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// InterruptOnCancel ends reads and writes of our end of a pipe with ctx. A process that a command left behind may hold the other end.
func InterruptOnCancel(ctx context.Context, pipe *os.File) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = pipe.SetDeadline(time.Unix(1, 0)) }) // it may be closed by now
}

// printed is the output of one attempt.
type printed struct {
	em    stream.Emitter
	pace  func(context.Context, uint64)
	block uint64
	full  [][]byte // pieces that were not emitted yet
	buf   []byte   // the piece behind these
	hold  int      // bytes
	sent  int      // pieces that were emitted
}

// collect reads a pipe to its end. It emits only what is too much to hold.
func (p *printed) collect(ctx context.Context, in *os.File, ended <-chan struct{}) error {
	defer InterruptOnCancel(ctx, in)()
	var pace pacer
	for {
		n, err := in.Read(p.buf[len(p.buf):cap(p.buf)])
		err = pace.after(ctx, ended, n, err)
		p.buf = p.buf[:len(p.buf)+n]
		switch len(p.buf) {
		case ChunkBytes:
			p.full = append(p.full, p.buf)
			p.buf = NewChunk()
		case cap(p.buf):
			p.buf = append(NewChunk(), p.buf...)
		}
		if err == nil && len(p.full)*ChunkBytes+len(p.buf) >= p.hold {
			err = p.emitFull(ctx)
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// emitFull sends the full pieces of what is held downstream.
func (p *printed) emitFull(ctx context.Context) error {
	for ; len(p.full) > 0; p.full = p.full[1:] {
		piece := p.full[0]
		if err := p.emit(ctx, piece, map[string]string{}); err != nil {
			return err
		}
		FreeChunk(piece)
	}
	return nil
}

// emit sends the next piece downstream.
func (p *printed) emit(ctx context.Context, piece []byte, header map[string]string) error {
	header[headerPiece] = strconv.Itoa(p.sent)
	p.sent++
	if p.pace != nil {
		p.pace(ctx, p.block)
	}
	return p.em.Emit(ctx, stream.Out{Body: piece, Header: header})
}
