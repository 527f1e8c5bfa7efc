package stream

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// timedMin is the smallest write whose time says something about the link's speed. A smaller one fits into buffers.
	timedMin = 8 << 10
	// speedMemory is about how far back the speed of a link is averaged, in time spent writing.
	speedMemory = 200 * time.Millisecond
	// partsAhead is how many parts may be unwritten while the next one is compressed. Each pins a buffer, and more measured no faster.
	partsAhead = 1
)

// outflow writes the frames of a link. It keeps within the receiver's window, measures the speed of the path, and compresses. A write to
// QUIC returns only when its bytes are encrypted and sent. So run writes compressed parts, while the link's writer compresses the next
// one. Only run and allow may be called by another goroutine than that writer.
type outflow struct {
	conn   net.Conn
	codecs *codecs
	first  bool // as Hello.FirstRelease
	plain  bool // The receiver does not speak wire.VersionLineage.
	far    bool // The link crosses a network, and its receiver speaks wire.VersionFar. Otherwise bytes are written as they come.

	limit  atomic.Uint64
	raised chan struct{} // a flag: limit has changed

	compressor compressor
	parts      chan queuedPart // It has room for partsAhead, and the one that was compressed meanwhile.
	queued     atomic.Int32    // the parts that run has not finished
	sent       chan struct{}   // a flag: queued has fallen
	speed      atomic.Uint64   // the bits of perByte

	// These belong to run while queued is above 0, and otherwise to the link's writer.
	written    uint64
	timedBytes float64
	timed      time.Duration
}

// queuedPart is a PART frame in the buffer of a codec.
type queuedPart struct {
	frame []byte
	codec *codec
}

func newOutflow(conn net.Conn, version uint64, first bool, codecs *codecs) *outflow {
	_, remote := conn.(path)
	f := &outflow{
		conn: conn, codecs: codecs, first: first, plain: version < wire.VersionLineage, far: remote && version >= wire.VersionFar,
		raised: make(chan struct{}, 1), parts: make(chan queuedPart, partsAhead+1), sent: make(chan struct{}, 1),
	}
	f.limit.Store(wire.WindowBytes)
	f.time(1<<15, 100*time.Microsecond) // as on a LAN, until the first writes say more
	return f
}

// allow takes the receiver's newest window.
func (f *outflow) allow(w wire.Window) {
	f.limit.Store(w.Read + w.Size)
	wait.Notify(f.raised)
}

// write writes all of p, after the parts that are queued.
func (f *outflow) write(ctx context.Context, p []byte) error {
	if !f.far {
		_, err := f.conn.Write(p)
		return err
	}
	if err := f.awaitParts(ctx, 0); err != nil {
		return err
	}
	return f.send(ctx, p)
}

// send writes p within the window. The wait for the window is not timed, so that a slow role does not look like a slow path.
func (f *outflow) send(ctx context.Context, p []byte) error {
	for len(p) > 0 {
		limit := f.limit.Load()
		if limit <= f.written {
			select {
			case <-f.raised:
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		n, began := int(min(uint64(len(p)), limit-f.written)), time.Now()
		if _, err := f.conn.Write(p[:n]); err != nil {
			return err
		}
		if f.written, p = f.written+uint64(n), p[n:]; n >= timedMin {
			f.time(n, time.Since(began))
		}
	}
	return nil
}

// time counts a write into the speed. Older writes count less and less.
func (f *outflow) time(bytes int, took time.Duration) {
	if f.timed > speedMemory {
		f.timedBytes, f.timed = f.timedBytes/2, f.timed/2
	}
	f.timedBytes, f.timed = f.timedBytes+float64(bytes), f.timed+took
	f.speed.Store(math.Float64bits(float64(f.timed) / f.timedBytes))
}

// perByte is how long the path takes for a byte, in nanoseconds.
func (f *outflow) perByte() float64 { return math.Float64frombits(f.speed.Load()) }

// writeBatch writes a BATCH frame as the receiver reads it, and returns how many bytes that takes. It does not keep the frame.
func (f *outflow) writeBatch(ctx context.Context, frame []byte, how topology.Compression) (written int, err error) {
	switch {
	case f.first:
		frame, err = wire.ForFirstRelease(frame)
	case f.plain:
		frame, err = wire.WithoutLineage(frame)
	}
	if err != nil {
		return 0, err
	}
	if f.far {
		if with := f.compressor.choose(how, len(frame), f.perByte()); with != 0 {
			written, err = f.writeParts(ctx, frame, with)
			f.compressor.learn(with, len(frame), written, f.perByte())
			return written, err
		}
	}
	return len(frame), f.write(ctx, frame)
}

// writeParts queues a batch compressed, or writes it as it is if its first part does not shrink.
func (f *outflow) writeParts(ctx context.Context, frame []byte, with wire.Codec) (written int, err error) {
	body := frame[wire.HeaderBytes:]
	for piece := range slices.Chunk(body, wire.PartBytes) {
		if err := f.awaitParts(ctx, partsAhead); err != nil {
			return written, err
		}
		c := f.codecs.get()
		part := c.compress(with, piece, len(body))
		if written == 0 && !shrank(len(piece), len(part)) {
			f.codecs.put(c)
			return len(frame), f.write(ctx, frame)
		}
		f.queued.Add(1)
		f.parts <- queuedPart{part, c} // awaitParts has made room.
		written += len(part)
	}
	return written, nil
}

// awaitParts waits until at most so many parts are not written yet.
func (f *outflow) awaitParts(ctx context.Context, most int) error {
	for int(f.queued.Load()) > most {
		if err := wait.For(ctx, f.sent); err != nil {
			return err
		}
	}
	return nil
}

// run writes the queued parts until ctx is done or a write fails. Then the caller must end the context of the link's writer.
func (f *outflow) run(ctx context.Context) error {
	for {
		select {
		case p := <-f.parts:
			if err := f.send(ctx, p.frame); err != nil {
				return fmt.Errorf("write batch: %w", err)
			}
			f.codecs.put(p.codec)
			f.queued.Add(-1)
			wait.Notify(f.sent)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
