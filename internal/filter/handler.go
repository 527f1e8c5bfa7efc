package filter

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"weir/node/worker"
	"weir/stream"
)

// The last piece of a block's output has these headers.
const (
	headerExit   = "exit"   // the exit code of the commands
	headerReason = "reason" // why they failed
)

const (
	// pieceBytes is the most output in one record, in bytes. A piece ends anywhere, also within a line.
	pieceBytes = 512 << 10
	// holdMin is how much output is held back at least, in bytes, so that a block can be retried. Of a large block it is twice its size.
	holdMin = 1 << 20
	// reasonMax is the most bytes of headerReason: the headers of a record have 4 KiB together.
	reasonMax = 3 << 10
)

// handler runs the commands on blocks.
type handler struct {
	*segment
	buffers sync.Pool // of *[]byte
}

// Handle runs them on one block after the other.
func (h *handler) Handle(ctx context.Context, b *stream.Batch) error {
	return stream.Each(h.block).Handle(ctx, b)
}

// block runs the commands on a block. If they fail, the block is retried, unless that cannot help or some of its output is on its way.
// After the last attempt its output goes downstream all the same, with the failure.
func (h *handler) block(ctx context.Context, r stream.Record, em stream.Emitter) error {
	buf := h.buffers.Get().(*[]byte)
	p := &printed{em: em, buf: (*buf)[:0], hold: max(holdMin, 2*len(r.Body))}
	defer func() { *buf = p.buf; h.buffers.Put(buf) }()
	feed := Step{Pure: true, Run: func(ctx context.Context, _, out *os.File) error {
		defer giveUp(ctx, out)()
		return worker.Feed(out, r.Body)
	}}
	err := Chain(ctx, nil, nil, slices.Concat([]Step{feed}, h.cfg.Commands, []Step{{Run: p.collect}})...)
	header := map[string]string{headerExit: "0"}
	switch f, failed := errors.AsType[*Failure](err); {
	case err == nil:
	case !failed:
		if _, retry := stream.RetryAfter(err); !retry || p.sent {
			h.end(err)
		}
		return err
	case h.cfg.Spans:
		header[headerExit], p.buf = strconv.Itoa(f.Code), p.buf[:0]
	case !p.sent && f.Code == exitTempfail:
		return stream.Retry(0, err)
	case !p.sent && f.Code != exitData && r.Attempt < stream.AttemptsDefault:
		return errors.New(f.Reason) // without its exit code, which the node would take for its own
	default:
		header[headerExit], header[headerReason] = strconv.Itoa(f.Code), f.Reason[:min(len(f.Reason), reasonMax)]
	}
	return p.emit(ctx, header)
}

// giveUp ends reads and writes of our end of a pipe with ctx. A process that a command left behind may hold the other end.
func giveUp(ctx context.Context, pipe *os.File) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = pipe.SetDeadline(time.Unix(1, 0)) }) // it may be closed by now
}

// printed is the output of one attempt.
type printed struct {
	em   stream.Emitter
	buf  []byte // was not emitted yet
	hold int    // bytes
	sent bool   // some of it was emitted
}

// collect reads a pipe to its end. It emits only what is too much to hold.
func (p *printed) collect(ctx context.Context, in, _ *os.File) error {
	defer giveUp(ctx, in)()
	for {
		p.buf = slices.Grow(p.buf, pieceBytes/8)
		n, err := in.Read(p.buf[len(p.buf):cap(p.buf)])
		if p.buf = p.buf[:len(p.buf)+n]; err == nil && len(p.buf) >= p.hold {
			err = p.emit(ctx, nil)
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// emit sends what is held downstream, in one piece at least. The last piece gets the header.
func (p *printed) emit(ctx context.Context, header map[string]string) error {
	rest := p.buf
	p.buf, p.sent = p.buf[:0], true
	for ; len(rest) > pieceBytes; rest = rest[pieceBytes:] {
		if err := p.em.Emit(ctx, stream.Out{Body: rest[:pieceBytes]}); err != nil {
			return err
		}
	}
	return p.em.Emit(ctx, stream.Out{Body: rest, Header: header})
}
