package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/topology"
)

// testNetwork is an in-memory network. Its streams are reliable: as with QUIC, bytes that are written while a direction
// is blocked arrive once it is unblocked.
type testNetwork struct {
	t           *testing.T
	handlers    sync.WaitGroup
	slack       time.Duration // Config.Slack of members that are started
	leaderSlack time.Duration // the slack that the first node has reported to its peers
	seeds       []string      // seeds of all nodes; if nil, the first node bootstraps the cluster
	slowNodes   sync.Map      // the slowness of each topology.NodeID

	mu      sync.Mutex
	members map[topology.NodeID]*testMember
	stores  map[topology.NodeID]string // path of the store, for nodes that have one
	blocked map[direction]bool
	changed chan struct{} // closed and replaced when data may have arrived
}

// direction is a pair of nodes: from, to.
type direction [2]topology.NodeID

// testMember is a node on a testNetwork. It also serves as the node's Net.
type testMember struct {
	*Consensus
	network     *testNetwork
	node        topology.Node
	ctx         context.Context
	stop        func() error
	diskDelay   atomic.Int64           // duration of a write, in nanoseconds
	ownSlack    atomic.Int64           // added to testNetwork.slack, in nanoseconds
	beforeWrite atomic.Pointer[func()] // if set, called before each write to the log
	stuck       atomic.Bool            // its orchestrator makes no progress
	leaving     atomic.Bool
	diskFull    atomic.Bool

	gossipedVoters atomic.Pointer[[]topology.NodeID] // the result of Config.AnnouncedVoters; nil means none
}

// commit runs a transaction of the member's store.
func (m *testMember) commit(_ string, next func() error) error {
	if m.diskFull.Load() {
		return errors.New("no space")
	}
	time.Sleep(2 * m.network.slownessOf(m.node.ID).sync) // bbolt syncs twice
	return next()
}

// slowness describes a node's disk, and its distance from all other nodes.
type slowness struct{ sync, roundTrip time.Duration }

func (f *testNetwork) slownessOf(id topology.NodeID) slowness {
	stored, _ := f.slowNodes.Load(id)
	s, _ := stored.(slowness)
	return s
}

func (f *testNetwork) roundTrip(d direction) time.Duration {
	return max(f.slownessOf(d[0]).roundTrip, f.slownessOf(d[1]).roundTrip)
}

func (m *testMember) RoundTrip(id topology.NodeID) (longest time.Duration) {
	if m.network == nil || id == m.node.ID {
		return 0
	}
	if id != "" {
		return m.network.roundTrip(direction{m.node.ID, id})
	}
	for _, s := range m.network.slowNodes.Range {
		longest = max(longest, s.(slowness).roundTrip)
	}
	return longest
}

func newTestNetwork(t *testing.T) *testNetwork {
	return &testNetwork{
		t: t, members: make(map[topology.NodeID]*testMember), stores: make(map[topology.NodeID]string),
		blocked: make(map[direction]bool), changed: make(chan struct{}),
	}
}

// start runs node i. The first node bootstraps the cluster, and the others watch it.
func (f *testNetwork) start(i int) *testMember {
	f.t.Helper()
	m := &testMember{network: f, node: testNode(i)}
	c := Config{ID: m.node.ID, Net: m, Bootstrap: i == 1, Slack: func() time.Duration { return f.slack + time.Duration(m.ownSlack.Load()) }}
	c.PeerSlack = func(id topology.NodeID) time.Duration {
		if id == testNode(1).ID && i != 1 {
			return f.leaderSlack
		}
		return 0
	}
	c.Leaving = m.leaving.Load
	c.AnnouncedVoters = func() []topology.NodeID {
		if ids := m.gossipedVoters.Load(); ids != nil {
			return *ids
		}
		return nil
	}
	m.enableFaultInjection(&c)
	if i > 1 {
		c.Seeds = []string{testNode(1).Addr}
	}
	if testing.Verbose() && os.Getenv("RAFT_LOG") != "" {
		c.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", m.node.ID)
	}
	if f.seeds != nil {
		c.Bootstrap, c.Seeds = false, f.seeds
	}
	if file := f.stores[m.node.ID]; file != "" {
		c.Store = openTestStore(f.t, file, m.commit)
	}
	var err error
	if m.Consensus, err = New(c); err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.ctx = ctx
	ended := make(chan struct{})
	m.stop = func() error { // No sync.Once: virtual time does not advance while a goroutine waits for its mutex.
		cancel()
		<-ended
		return err
	}
	f.mu.Lock()
	f.members[m.node.ID] = m
	f.mu.Unlock()
	go func() {
		defer close(ended)
		err = m.Run(ctx)
		if c.Store != nil {
			err = errors.Join(err, c.Store.Close())
		}
	}()
	return m
}

func testNode(i int, roles ...string) topology.Node {
	return topology.Node{ID: topology.NodeID(fmt.Sprintf("n%d", i)), Boot: 1, Addr: fmt.Sprintf("10.0.0.%d:7411", i), Roles: roles}
}

// kill simulates kill -9.
func (f *testNetwork) kill(m *testMember) {
	f.isolate(m, true)
	f.handlers.Go(func() { m.stop() })
}

func (f *testNetwork) isolate(m *testMember, blocked bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range f.members {
		if id != m.node.ID {
			f.blocked[direction{m.node.ID, id}] = blocked
			f.blocked[direction{id, m.node.ID}] = blocked
		}
	}
	f.notifyLocked()
}

func (f *testNetwork) blockDirection(from, to *testMember, blocked bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blocked[direction{from.node.ID, to.node.ID}] = blocked
	f.notifyLocked()
}

// stopAll stops all members and waits for them.
func (f *testNetwork) stopAll() {
	f.mu.Lock()
	members := f.members
	f.mu.Unlock()
	var stops sync.WaitGroup // Not f.handlers: a running member may add to that concurrently with Wait.
	for _, m := range members {
		stops.Go(func() {
			if err := m.stop(); err != nil {
				f.t.Errorf("run %s: %v", m.node.ID, err)
			}
		})
	}
	stops.Wait()
	f.handlers.Wait()
}

func (f *testNetwork) notifyLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// findPeer returns the member that m can reach at an ID or address, or nil. The channel is closed when that may have
// changed.
func (f *testNetwork) findPeer(m *testMember, id topology.NodeID, addr string) (to *testMember, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	to = f.members[id]
	for _, other := range f.members {
		if id == "" && other.node.Addr == addr {
			to = other
		}
	}
	if to == nil || to.ctx.Err() != nil || f.blocked[direction{m.node.ID, to.node.ID}] || f.blocked[direction{to.node.ID, m.node.ID}] {
		return nil, f.changed
	}
	return to, nil
}

func (m *testMember) Open(ctx context.Context, id topology.NodeID, addr string, s Stream) (net.Conn, error) {
	f := m.network
	to, changed := f.findPeer(m, id, addr)
	for to == nil {
		select {
		case <-changed:
			to, changed = f.findPeer(m, id, addr)
		case <-ctx.Done():
			return nil, errors.New("no answer")
		}
	}
	there, back := new(streamHalf), new(streamHalf)
	there.dir, back.dir = direction{m.node.ID, to.node.ID}, direction{to.node.ID, m.node.ID}
	ours, theirs := &testConn{network: f, in: back, out: there}, &testConn{network: f, in: there, out: back}
	f.handlers.Go(func() {
		switch s {
		case StreamRaft:
			to.HandleRaft(to.ctx, m.node.ID, theirs)
		case StreamWatch:
			to.HandleWatch(to.ctx, m.node.ID, theirs)
		case StreamPropose:
			to.HandlePropose(to.ctx, m.node.ID, theirs)
		}
	})
	return ours, nil
}

// streamHalf is one direction of a stream. Protected by testNetwork.mu.
type streamHalf struct {
	dir      direction
	buf      bytes.Buffer
	closed   bool
	inFlight [][]byte // writes that have not yet reached buf
}

type testConn struct {
	network  *testNetwork
	in, out  *streamHalf
	deadline time.Time // for reads, protected by testNetwork.mu; writes never block
	closed   bool
}

func (c *testConn) Read(p []byte) (int, error) {
	for {
		c.network.mu.Lock()
		cut, changed, deadline := c.network.blocked[c.in.dir], c.network.changed, c.deadline
		if c.closed {
			c.network.mu.Unlock()
			return 0, net.ErrClosed
		}
		if !cut && c.in.buf.Len() > 0 {
			defer c.network.mu.Unlock()
			return c.in.buf.Read(p)
		}
		if !cut && c.in.closed && len(c.in.inFlight) == 0 {
			c.network.mu.Unlock()
			return 0, io.EOF
		}
		c.network.mu.Unlock()
		var late <-chan time.Time
		if !deadline.IsZero() {
			if !time.Now().Before(deadline) {
				return 0, os.ErrDeadlineExceeded
			}
			late = time.After(time.Until(deadline))
		}
		select {
		case <-changed:
		case <-late:
		}
	}
}

func (c *testConn) Write(p []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed || c.in.closed && !c.network.blocked[c.in.dir] {
		return 0, net.ErrClosed
	}
	if delay := c.network.roundTrip(c.out.dir) / 2; delay > 0 {
		c.out.inFlight = append(c.out.inFlight, bytes.Clone(p))
		time.AfterFunc(delay, c.deliverOldestWrite)
		return len(p), nil
	}
	c.network.notifyLocked()
	return c.out.buf.Write(p)
}

func (c *testConn) deliverOldestWrite() {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.out.buf.Write(c.out.inFlight[0])
	c.out.inFlight = c.out.inFlight[1:]
	c.network.notifyLocked()
}

func (c *testConn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.closed, c.out.closed = true, true
	c.network.notifyLocked()
	return nil
}

func (c *testConn) SetReadDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.deadline = t
	c.network.notifyLocked()
	return nil
}

func (c *testConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *testConn) SetWriteDeadline(time.Time) error { return nil }
func (c *testConn) LocalAddr() net.Addr              { return nil }
func (c *testConn) RemoteAddr() net.Addr             { return nil }
