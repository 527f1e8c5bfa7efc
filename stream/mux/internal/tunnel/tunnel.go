package tunnel

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// idleCheckInterval is how often a tunnel checks whether it is still needed.
	idleCheckInterval = 5 * time.Second
	// minQueuedDataBytes holds the first flight of a QUIC connection, which has 32 packets.
	minQueuedDataBytes = 48 << 10
)

// tunnel exchanges frames with one neighbor over a reliable byte stream. Senders never block: a frame that does not fit
// into the queue is dropped, as by a router, and the congestion control of its QUIC connection reacts to the loss.
type tunnel struct {
	neighbor topology.NodeID
	external bool          // the stream is not one of QUIC, and cannot be reopened
	writeDue chan struct{} // capacity 1; wakes writeLoop

	running atomic.Bool // the stream is open
	// sawFrame and sawPacket record the traffic in both directions since the last idle check.
	sawFrame, sawPacket atomic.Bool

	mu           sync.Mutex
	urgent, data frameQueue
	window       sendWindow
	received     uint64 // total size of the data frames read
	reported     uint64 // received, as of the last ack
}

func newTunnel(neighbor topology.NodeID) *tunnel {
	return &tunnel{neighbor: neighbor, writeDue: make(chan struct{}, 1)}
}

// send queues a copy of f, and reports whether it fitted.
func (t *tunnel) send(f *frame) (queued bool) {
	t.recordTraffic(f.kind)
	t.mu.Lock()
	if f.kind == kindData {
		queued = t.data.push(f, min(max(t.window.size(), minQueuedDataBytes), maxQueuedDataBytes))
	} else {
		queued = t.urgent.push(f, maxQueuedUrgentBytes)
	}
	t.mu.Unlock()
	wait.Notify(t.writeDue)
	return queued
}

func (t *tunnel) recordTraffic(kind frameKind) {
	flag := &t.sawFrame
	if kind.carriesPacket() {
		flag = &t.sawPacket
	}
	if !flag.Load() { // A load is cheaper than a store that two cores contend for.
		flag.Store(true)
	}
}

// run passes the neighbor's frames to handle, which must neither block nor retain them. When the stream fails, the tunnel
// is idle or ctx is done, run closes the stream and returns the reason.
func (t *tunnel) run(ctx context.Context, stream io.ReadWriteCloser, handle func(*tunnel, *frame)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	t.running.Store(true)
	var loops sync.WaitGroup
	loops.Go(func() { cancel(t.readLoop(stream, handle)) })
	loops.Go(func() { cancel(t.writeLoop(ctx, stream)) })
	if t.external {
		<-ctx.Done()
	} else {
		t.awaitIdle(ctx)
	}
	t.running.Store(false)
	cancel(nil)
	_ = stream.Close() // ends blocked reads and writes
	loops.Wait()
	return context.Cause(ctx)
}

// awaitIdle returns when ctx is done, or when the tunnel has carried no packet for idleTimeout and no frame since the
// last check. A tunnel that only served a search therefore closes soon.
func (t *tunnel) awaitIdle(ctx context.Context) {
	var lastPacketAt time.Time
	for wait.Sleep(ctx, idleCheckInterval) == nil {
		if t.sawPacket.Swap(false) {
			lastPacketAt = time.Now()
		}
		sawFrame := t.sawFrame.Swap(false)
		if !sawFrame && time.Since(lastPacketAt) > idleTimeout {
			return
		}
	}
}

func (t *tunnel) writeLoop(ctx context.Context, w io.Writer) error {
	for {
		if err := wait.For(ctx, t.writeDue); err != nil {
			return err
		}
		for b := t.nextBatch(); b != nil; b = t.nextBatch() {
			if _, err := w.Write(b.bytes); err != nil {
				return err
			}
			b.release()
		}
	}
}

// nextBatch returns what to write next, or nil: urgent frames, or else data if the window allows, and any ack that is due.
func (t *tunnel) nextBatch() *batch {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.urgent.pop()
	if b == nil && t.data.bytes > 0 && t.window.isOpen() {
		b = t.data.pop()
		t.window.recordSent(len(b.bytes), time.Now())
	}
	if t.isAckDueLocked() {
		if b == nil {
			b = batchPool.Get().(*batch)
		}
		ack := frame{kind: kindAck, payload: numberPayload(t.received)}
		b.bytes, t.reported = ack.appendTo(b.bytes), t.received
	}
	return b
}

func (t *tunnel) isAckDueLocked() bool {
	unacked := t.received - t.reported
	return unacked >= ackThresholdBytes || unacked > 0 && t.reported < ackThresholdBytes
}

func (t *tunnel) readLoop(r io.Reader, handle func(*tunnel, *frame)) error {
	buf := make([]byte, maxBatchBytes)
	var f frame
	for filled := 0; ; {
		n, err := r.Read(buf[filled:])
		if err != nil {
			return err
		}
		rest := buf[:filled+n]
		var dataBytes, acked uint64
		for err = f.parse(rest); err == nil; err = f.parse(rest) {
			rest = rest[f.size():]
			switch f.kind {
			case kindAck:
				acked = f.number()
				continue
			case kindData:
				dataBytes += uint64(f.size())
			}
			t.recordTraffic(f.kind)
			handle(t, &f)
		}
		if err != errIncompleteFrame {
			return err
		}
		filled = copy(buf, rest)
		t.recordRead(dataBytes, acked)
	}
}

// recordRead accounts for one read: the size of its data frames, and the number in its last ack, or 0.
func (t *tunnel) recordRead(dataBytes, acked uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.window.recordAck(acked, time.Now())
	t.received += dataBytes
	if t.isAckDueLocked() || t.data.bytes > 0 {
		wait.Notify(t.writeDue)
	}
}
