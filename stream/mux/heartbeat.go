package mux

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// Heartbeats detect a dead peer much sooner than QUIC's idle timeout does: after 1.0 to 1.2 s. A node sends a small
// message on the control connection, a QUIC connection that carries no records, and the peer echoes it.
//
// Declaring a live peer dead is costly, because records are then redelivered. A node whose own process was paused has
// missed the echoes through no fault of the peer, so it resets its count of misses. While either node is overloaded, more
// misses are allowed (Config.Slack, Config.PeerSlack).
//
// Heartbeats share a stream, so a lost one holds up all later ones until QUIC has resent it. On a long path, a few such
// losses outlast the timeout. Any packet of a distant peer therefore counts as a response, for a limited time.
//
// When two nodes monitor each other, only the one with the lower ID sends heartbeats. Each heartbeat includes the
// sequence number of the last echo that its sender received, which proves to the other node that both directions
// work. If those heartbeats stop, or that number stops rising, the other node sends its own at its next tick.
const (
	heartbeatInterval   = 200 * time.Millisecond
	maxMissedHeartbeats = 5
	localPauseThreshold = 2 * heartbeatInterval // a gap this long between checks means that we were paused, not the peer

	// maxMissedIfLikelyDead replaces maxMissedHeartbeats if there is other evidence that the peer has died. The callback
	// Config.Doubts reports whether there is.
	maxMissedIfLikelyDead = 3
)

// heartbeatBytes is the size of a heartbeat. A restarted node responds to packets of unknown connections with a
// QUIC stateless reset, but only if they exceed 42 bytes (protocol.MinStatelessResetSize in quic-go). With QUIC's own
// headers, a heartbeat's packet exceeds that size, so the first heartbeat after a restart detects it.
const heartbeatBytes = 32

// heartbeatMsg is a heartbeat, which the peer echoes unchanged. It holds two sequence numbers, followed by zero
// padding.
type heartbeatMsg [heartbeatBytes]byte

func newHeartbeatMsg(seq, lastEchoed uint64) (b heartbeatMsg) {
	binary.BigEndian.PutUint64(b[:8], seq)
	binary.BigEndian.PutUint64(b[8:], lastEchoed)
	return b
}

// seq returns the sequence number of the heartbeat on its stream, starting at 1.
func (b *heartbeatMsg) seq() uint64 { return binary.BigEndian.Uint64(b[:8]) }

// lastEchoed returns the sequence number of the last echo that the sender had received, or 0 if there was none.
func (b *heartbeatMsg) lastEchoed() uint64 { return binary.BigEndian.Uint64(b[8:]) }

// failureDetector counts consecutive missed heartbeats. It does no I/O and reads no clock.
type failureDetector struct {
	checkedAt time.Time
	misses    int
}

// check records whether the peer has responded since the previous check, and reports whether the peer is now
// considered dead. extraTimeout extends the time that the peer is allowed.
func (d *failureDetector) check(now time.Time, responded bool, extraTimeout time.Duration) bool {
	wasPaused := now.Sub(d.checkedAt) >= localPauseThreshold
	d.checkedAt = now
	d.misses++
	if responded || wasPaused { // after a pause, responses may be waiting unread in our own socket
		d.misses = 0
	}
	return d.misses >= maxMissedHeartbeats+int(extraTimeout/heartbeatInterval)
}

// Beat exchanges heartbeats with a node, and blocks for as long as the node responds. It returns ErrDead after 5
// missed heartbeats of 200 ms, or immediately if the node announces its shutdown or has restarted. Before it
// returns, Beat closes all connections to that incarnation of the node, so that streams blocked on it fail without
// waiting for the idle timeout. Beat returns nil when ctx is done.
func (m *Mux) Beat(ctx context.Context, id topology.NodeID, addr string) error {
	return m.BeatUnless(ctx, id, addr, nil)
}

// BeatUnless is like Beat, but sends no heartbeats while the local node is in idle mode, in which it holds no records
// that would need redelivery. idleUntil returns nil if the node is active, and otherwise a channel that is closed when
// idle mode ends. If the peer dies during idle mode, that is detected one second after idle mode ends, or when the
// connection times out. The peer's own heartbeats are always echoed.
func (m *Mux) BeatUnless(ctx context.Context, id topology.NodeID, addr string, idleUntil func() <-chan struct{}) error {
	if idleUntil == nil {
		idleUntil = func() <-chan struct{} { return nil }
	}
	if id == m.cfg.ID {
		<-ctx.Done()
		return nil
	}
	s, err := m.openRemote(ctx, id, addr, KindBeat)
	if ctx.Err() != nil {
		return nil
	}
	// If the dial timed out, or another node has the address, close the connections to all incarnations of the peer.
	// Otherwise their open streams would wait for QUIC's idle timeout.
	if errors.Is(err, ErrNoAnswer) || errors.Is(err, ErrNotPeer) {
		m.reportRareBranch("a peer dies before its first heartbeat") // coverage hook for the simulator
		m.closeDeadPeer(id, 0)
	}
	if err != nil {
		return fmt.Errorf("beat %s: %w: %w", describeNode(id, addr), ErrDead, err)
	}
	boot := s.conn.peer.Boot
	err = m.monitorPeer(ctx, s, idleUntil)
	if err == nil || errors.Is(err, ErrClosed) {
		return err
	}
	m.closeDeadPeer(id, boot)
	return fmt.Errorf("beat %s: %w", describeNode(id, addr), err)
}

// closeDeadPeer closes all connections to one incarnation of a dead node, which the boot number identifies. If boot is 0,
// it closes those to all incarnations.
func (m *Mux) closeDeadPeer(id topology.NodeID, boot uint64) {
	for _, c := range m.conns.connsTo(id, boot) {
		c.close(codePeerDead, "heartbeats were missed")
	}
}

// monitorPeer runs the failure detector for the peer of s, until the peer is dead or ctx is done. Sending is left
// to a separate goroutine, so that a blocked write cannot delay detection.
func (m *Mux) monitorPeer(ctx context.Context, s *peerStream, idleUntil func() <-chan struct{}) error {
	peer := s.conn.peer.ID
	sender := heartbeatSender{
		m: m, stream: s, sendDue: make(chan struct{}, 1), peerResponded: make(chan struct{}, 1),
		streamFailed: make(chan struct{}, 1), peerDied: make(chan error, 1),
	}
	senderCtx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { sender.run(senderCtx) }) // exits when senderCtx is canceled
	defer wg.Wait()
	defer cancel()
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	detector, echoDetector := failureDetector{checkedAt: time.Now()}, failureDetector{checkedAt: time.Now()}
	for packets := uint64(0); ; {
		wait.Notify(sender.sendDue)
		select {
		case <-tick.C:
		case err := <-sender.peerDied:
			return err
		case <-m.stopping:
			return ErrClosed
		case <-ctx.Done():
			return nil
		}
		m.closeConnsLeftBehind(peer)
		responded := wait.Poll(sender.peerResponded)
		now, packetsBefore := time.Now(), packets
		if m.PathSlack(peer) > 0 {
			packets = m.packetsFrom(s.conn.peer)
		}
		isSilent := detector.check(now, responded || packets > packetsBefore, m.slackFor(peer))
		lacksEchoes := echoDetector.check(now, responded, m.streamSlack(peer)) // The path may work in only one direction.
		if isSilent || lacksEchoes || m.isDeathConfirmed(peer, detector.misses) {
			return fmt.Errorf("%w: %d heartbeats without a response", ErrDead, echoDetector.misses)
		}
		// In idle mode, stop the ticks once the peer has responded, and sleep until there is a reason to continue.
		if idleEnded := idleUntil(); idleEnded != nil && responded {
			tick.Stop()
			select {
			case <-idleEnded:
			case <-sender.streamFailed:
			case <-m.stopping:
			case <-ctx.Done():
			}
			wait.Poll(sender.peerResponded) // discard a response that may be stale
			detector.checkedAt, echoDetector.checkedAt = time.Now(), time.Now()
			tick.Reset(heartbeatInterval)
		}
	}
}

// packetsFrom returns how many packets the open connections to one incarnation of a node have received.
func (m *Mux) packetsFrom(peer Peer) (packets uint64) {
	for _, c := range m.conns.connsTo(peer.ID, peer.Boot) {
		packets += c.quicConn.ConnectionStats().PacketsReceived
	}
	return packets
}

// isDeathConfirmed reports whether a peer can be declared dead early: there is other evidence that it has died, and it
// has missed enough heartbeats to confirm that.
func (m *Mux) isDeathConfirmed(peer topology.NodeID, misses int) bool {
	return misses >= maxMissedIfLikelyDead+int(m.slackFor(peer)/heartbeatInterval) && m.cfg.Doubts != nil && m.cfg.Doubts(peer)
}

// errConnReplaced moves heartbeats to the connection on which new streams are opened. A replaced connection may take
// another path, such as a relay, and would then hide a failure of the current one.
var errConnReplaced = errors.New("another connection has replaced that of the heartbeats")

// heartbeatSender sends a heartbeat on each tick, unless the peer's own heartbeats make that unnecessary, and
// signals each response. If its stream fails, it continues on a new one, because a connection can be replaced while
// the peer is alive.
type heartbeatSender struct {
	m                      *Mux
	stream                 *peerStream
	sendDue, peerResponded chan struct{} // signals with a buffer of one
	streamFailed           chan struct{} // a signal, which also wakes monitorPeer in idle mode
	peerDied               chan error    // receives at most one error
}

// run sends heartbeats and reopens failed streams, until the peer shuts down or restarts, or ctx is done.
func (h *heartbeatSender) run(ctx context.Context) {
	boot := h.stream.conn.peer.Boot
	for {
		err := h.sendLoop(ctx)
		if ctx.Err() != nil {
			return
		}
		wait.Notify(h.streamFailed)
		if isPeerShutdown(err) {
			h.peerDied <- fmt.Errorf("%w: it stopped", ErrDead)
			return
		}
		h.m.reportRareBranch("heartbeats go on over another stream")
		if !h.reopenStream(ctx) {
			return
		}
		if h.stream.conn.peer.Boot != boot {
			h.m.reportRareBranch("a heartbeat finds that a peer has started anew")
			_ = h.stream.Close()
			h.peerDied <- fmt.Errorf("%w: it has started anew", ErrDead)
			return
		}
	}
}

// sendLoop sends a heartbeat on every tick, even if the previous one has not been echoed, because a new packet gets
// through sooner than QUIC retransmits a lost one. It closes the stream and returns when the stream fails, its connection
// is replaced, or ctx is done.
func (h *heartbeatSender) sendLoop(ctx context.Context) error {
	stop := context.AfterFunc(ctx, h.stream.Reset)
	defer stop()
	readErr := make(chan error, 1)
	var lastEchoed atomic.Uint64
	var wg sync.WaitGroup
	wg.Go(func() { readErr <- h.readEchoes(&lastEchoed) }) // exits when the stream is closed
	defer wg.Wait()
	defer h.stream.Close()
	peerSendsHeartbeats := h.stream.conn.peer.ID < h.m.cfg.ID // if both nodes are monitoring, the lower ID sends
	gotPeerHeartbeat := false                                 // since the previous tick
	for seq := uint64(1); ; {
		select {
		case <-h.sendDue:
		case <-h.stream.conn.peerHeartbeat: // signaled by echoHeartbeats
			gotPeerHeartbeat = true
			wait.Notify(h.peerResponded)
			continue
		case err := <-readErr:
			return err
		case <-ctx.Done():
			return nil
		}
		if h.m.conns.isReplaced(h.stream.conn) {
			wait.Notify(h.sendDue) // this tick's heartbeat goes on the next stream
			return errConnReplaced
		}
		if gotPeerHeartbeat && peerSendsHeartbeats {
			gotPeerHeartbeat = false
			// Forget the last echo. If we resume sending, it would be too old to prove that both directions still work.
			lastEchoed.Store(0)
			continue
		}
		msg := newHeartbeatMsg(seq, lastEchoed.Load())
		if _, err := h.stream.Write(msg[:]); err != nil {
			return err
		}
		seq++
	}
}

// readEchoes records and signals every echo, until the stream fails.
func (h *heartbeatSender) readEchoes(lastEchoed *atomic.Uint64) error {
	var msg heartbeatMsg
	for {
		if _, err := io.ReadFull(h.stream, msg[:]); err != nil {
			return err
		}
		lastEchoed.Store(msg.seq())
		h.stream.conn.heartbeatAt.Store(time.Now().UnixNano())
		wait.Notify(h.peerResponded)
	}
}

// reopenStream opens a new stream to the same node, retrying on every tick. It returns false when ctx is done.
func (h *heartbeatSender) reopenStream(ctx context.Context) bool {
	for {
		s, err := h.m.openRemote(ctx, h.stream.conn.peer.ID, h.stream.conn.peer.Addr, KindBeat)
		if err == nil {
			h.stream = s
			return true
		}
		if wait.For(ctx, h.sendDue) != nil {
			return false
		}
	}
}

// echoHeartbeats is the handler for heartbeat streams. When a heartbeat shows that the peer has received a new echo
// from us, both directions work, and it signals the local heartbeatSender for that connection.
func echoHeartbeats(_ context.Context, _ Peer, c net.Conn) {
	s, isRemote := c.(*peerStream) // A stream from this node to itself has another type.
	var msg heartbeatMsg
	for last := uint64(0); ; {
		if _, err := io.ReadFull(c, msg[:]); err != nil {
			return
		}
		if _, err := c.Write(msg[:]); err != nil {
			return
		}
		if isRemote && msg.lastEchoed() > last {
			last = msg.lastEchoed()
			s.conn.heartbeatAt.Store(time.Now().UnixNano())
			wait.Notify(s.conn.peerHeartbeat)
		}
	}
}

func (c *peerConn) hasRecentHeartbeat() bool {
	return time.Since(time.Unix(0, c.heartbeatAt.Load())) < maxMissedHeartbeats*heartbeatInterval
}
