package linkio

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
	// minTimedWriteBytes is the smallest write whose duration indicates the speed of the link. A smaller one just fills
	// a buffer.
	minTimedWriteBytes = 8 << 10
	// speedAveragingWindow is roughly how much time spent writing the speed estimate covers.
	speedAveragingWindow = 200 * time.Millisecond
	// MaxQueuedParts is how many parts may be unwritten while the next one is being compressed. In this file, a part is a
	// section of a batch that is compressed on its own. Each occupies a buffer until it is written, and a higher limit was
	// no faster in benchmarks.
	MaxQueuedParts = 1
)

// FrameWriter writes the frames of a link to its connection. On a network link, it also measures the speed of the
// connection, compresses batches, and stays within the receiver's window, which here is a flow control limit in bytes.
//
// Each link has one goroutine that produces its frames and calls the FrameWriter, called the link's writer below. A
// write to QUIC returns only after its bytes have been encrypted and sent. To overlap that with compression, a second
// goroutine, in the method Run, writes one compressed part while the link's writer compresses the next. Only Run and
// UpdateWindow may be called from a goroutine other than the link's writer.
type FrameWriter struct {
	conn   net.Conn
	codecs *CodecPool
	// FlowControlled is set if the link crosses a network. Otherwise frames are written directly, without WINDOW frames for
	// flow control or PART frames for compression.
	FlowControlled bool

	writeLimit   atomic.Uint64 // the total number of bytes that may be written
	limitChanged chan struct{} // signaled by UpdateWindow

	compression      compressionPolicy
	partQueue        chan queuedPart // has capacity for MaxQueuedParts, plus the one compressed meanwhile
	unwrittenParts   atomic.Int32    // parts that Run has not finished writing
	partWritten      chan struct{}   // signaled when unwrittenParts decreases
	nanosPerByteBits atomic.Uint64   // the result of nanosPerByte, as math.Float64bits

	// The following fields belong to Run while unwrittenParts is positive, and to the link's writer otherwise.
	written       uint64        // total bytes, for comparison with writeLimit
	timedBytes    float64       // bytes of the recent writes that the speed estimate covers
	timedDuration time.Duration // time that those writes took
}

// queuedPart is a PART frame, which holds one compressed section of a batch, that waits to be written. The frame is in
// the buffer of the compressor that produced it, which returns to its pool after the write.
type queuedPart struct {
	frame      []byte
	compressor *PartCodec
}

func NewFrameWriter(conn net.Conn, codecs *CodecPool) *FrameWriter {
	_, remote := conn.(NetworkConn)
	fw := &FrameWriter{
		conn: conn, codecs: codecs, FlowControlled: remote,
		limitChanged: make(chan struct{}, 1), partQueue: make(chan queuedPart, MaxQueuedParts+1), partWritten: make(chan struct{}, 1),
	}
	fw.writeLimit.Store(wire.WindowBytes)           // the initial window
	fw.recordWriteTime(1<<15, 100*time.Microsecond) // assume a LAN until the first writes are measured
	return fw
}

// UpdateWindow applies the receiver's latest WINDOW frame.
func (fw *FrameWriter) UpdateWindow(window wire.Window) {
	fw.writeLimit.Store(window.Read + window.Size) // the bytes that the receiver has read, plus its window
	wait.Notify(fw.limitChanged)
}

// Write writes all of p, after any queued parts.
func (fw *FrameWriter) Write(ctx context.Context, p []byte) error {
	if !fw.FlowControlled {
		_, err := fw.conn.Write(p)
		return err
	}
	if err := fw.WaitForQueuedParts(ctx, 0); err != nil {
		return err
	}
	return fw.writeWithinWindow(ctx, p)
}

// writeWithinWindow writes p, and blocks whenever the receiver's window is full. That wait is excluded from the speed
// estimate, so that a slow role does not look like a slow network.
func (fw *FrameWriter) writeWithinWindow(ctx context.Context, p []byte) error {
	for len(p) > 0 {
		limit := fw.writeLimit.Load()
		if limit <= fw.written {
			select {
			case <-fw.limitChanged:
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		n, start := int(min(uint64(len(p)), limit-fw.written)), time.Now()
		if _, err := fw.conn.Write(p[:n]); err != nil {
			return err
		}
		if fw.written, p = fw.written+uint64(n), p[n:]; n >= minTimedWriteBytes {
			fw.recordWriteTime(n, time.Since(start))
		}
	}
	return nil
}

// recordWriteTime adds a write to the speed estimate, in which older writes decay exponentially.
func (fw *FrameWriter) recordWriteTime(bytes int, took time.Duration) {
	if fw.timedDuration > speedAveragingWindow {
		fw.timedBytes, fw.timedDuration = fw.timedBytes/2, fw.timedDuration/2
	}
	fw.timedBytes, fw.timedDuration = fw.timedBytes+float64(bytes), fw.timedDuration+took
	fw.nanosPerByteBits.Store(math.Float64bits(float64(fw.timedDuration) / fw.timedBytes))
}

// nanosPerByte returns the estimated time that the connection needs to send one byte.
func (fw *FrameWriter) nanosPerByte() float64 {
	return math.Float64frombits(fw.nanosPerByteBits.Load())
}

// WriteBatch writes a BATCH frame, compressed if worthwhile. It returns the size on the wire, and does not retain frame.
func (fw *FrameWriter) WriteBatch(ctx context.Context, frame []byte, mode topology.Compression) (written int, err error) {
	if fw.FlowControlled {
		if codec := fw.compression.chooseCodec(mode, len(frame), fw.nanosPerByte()); codec != 0 {
			written, err = fw.writeCompressed(ctx, frame, codec)
			fw.compression.recordResult(codec, len(frame), written, fw.nanosPerByte())
			return written, err
		}
	}
	return len(frame), fw.Write(ctx, frame)
}

// writeCompressed compresses a batch part by part, and queues the parts for Run. If the first part does not compress
// well, it writes the batch uncompressed instead.
func (fw *FrameWriter) writeCompressed(ctx context.Context, frame []byte, codec wire.Codec) (written int, err error) {
	body := frame[wire.HeaderBytes:]
	for chunk := range slices.Chunk(body, wire.PartBytes) {
		if err := fw.WaitForQueuedParts(ctx, MaxQueuedParts); err != nil {
			return written, err
		}
		compressor := fw.codecs.Get()
		part := compressor.Compress(codec, chunk, len(body))
		if written == 0 && !isWorthCompressing(len(chunk), len(part)) {
			fw.codecs.put(compressor)
			return len(frame), fw.Write(ctx, frame)
		}
		fw.unwrittenParts.Add(1)
		fw.partQueue <- queuedPart{part, compressor} // cannot block after WaitForQueuedParts
		written += len(part)
	}
	return written, nil
}

// WaitForQueuedParts blocks until at most limit parts are unwritten.
func (fw *FrameWriter) WaitForQueuedParts(ctx context.Context, limit int) error {
	for int(fw.unwrittenParts.Load()) > limit {
		if err := wait.For(ctx, fw.partWritten); err != nil {
			return err
		}
	}
	return nil
}

// Run writes queued parts until ctx is done or a write fails. When it returns, the caller must cancel the context of
// the link's writer.
func (fw *FrameWriter) Run(ctx context.Context) error {
	for {
		select {
		case p := <-fw.partQueue:
			if err := fw.writeWithinWindow(ctx, p.frame); err != nil {
				return fmt.Errorf("write batch: %w", err)
			}
			fw.codecs.put(p.compressor)
			fw.unwrittenParts.Add(-1)
			wait.Notify(fw.partWritten)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
