package stream

import (
	"context"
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
)

// outflow writes the frames of a link. It keeps within the receiver's window, measures the speed of the path, and compresses. Only allow
// may be called by another goroutine than the link's writer.
type outflow struct {
	conn   net.Conn
	codecs *codecs
	first  bool // as Hello.FirstRelease
	far    bool // The link crosses a network, and its receiver speaks wire.VersionFar. Otherwise bytes are written as they come.

	written uint64
	limit   atomic.Uint64
	raised  chan struct{} // a flag: limit has changed

	timedBytes float64
	timed      time.Duration
	compressor compressor
}

func newOutflow(conn net.Conn, version uint64, first bool, codecs *codecs) *outflow {
	_, remote := conn.(path)
	f := &outflow{conn: conn, codecs: codecs, first: first, far: remote && version >= wire.VersionFar, raised: make(chan struct{}, 1)}
	f.limit.Store(wire.WindowBytes)
	f.timedBytes, f.timed = 1<<15, 100*time.Microsecond // as on a LAN, until the first writes say more
	return f
}

// allow takes the receiver's newest window.
func (f *outflow) allow(w wire.Window) {
	f.limit.Store(w.Read + w.Size)
	wait.Raise(f.raised)
}

// write writes all of p. The wait for the window is not timed, so that a slow role does not look like a slow path.
func (f *outflow) write(ctx context.Context, p []byte) error {
	if !f.far {
		_, err := f.conn.Write(p)
		return err
	}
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
}

// perByte is how long the path takes for a byte, in nanoseconds.
func (f *outflow) perByte() float64 { return float64(f.timed) / f.timedBytes }

// writeBatch writes a BATCH frame as the receiver reads it, and returns how many bytes that took.
func (f *outflow) writeBatch(ctx context.Context, frame []byte, how topology.Compression) (written int, err error) {
	if f.first {
		if frame, err = wire.ForFirstRelease(frame); err != nil {
			return 0, err
		}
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

// writeParts writes a batch compressed, or as it is if its first part does not shrink.
func (f *outflow) writeParts(ctx context.Context, frame []byte, with wire.Codec) (written int, err error) {
	c := f.codecs.get()
	defer f.codecs.put(c)
	body := frame[wire.HeaderBytes:]
	for piece := range slices.Chunk(body, wire.PartBytes) {
		part := c.compress(with, piece, len(body))
		if written == 0 && !shrank(len(piece), len(part)) {
			return len(frame), f.write(ctx, frame)
		}
		if err := f.write(ctx, part); err != nil {
			return written, err
		}
		written += len(part)
	}
	return written, nil
}
