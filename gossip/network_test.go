package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"weir/topology"
)

// testNetwork is an in-memory network. Packets arrive immediately or never, and streams are pipes.
type testNetwork struct {
	t     *testing.T
	group sync.WaitGroup

	mu      sync.Mutex
	nodes   map[string]*testNode // by address
	blocked map[[2]string]bool   // from, to
}

type testNode struct {
	*Gossip
	addr string
	stop func()
}

func newTestNetwork(t *testing.T) *testNetwork {
	return &testNetwork{t: t, nodes: make(map[string]*testNode), blocked: make(map[[2]string]bool)}
}

// start runs node i until its stop function is called.
func (l *testNetwork) start(i int, edit func(*Config)) *testNode {
	l.t.Helper()
	addr := testAddr(i)
	c := Config{
		Self:   Member{ID: topology.NodeID(fmt.Sprintf("n%d", i)), Addr: addr, Boot: 1, Roles: []string{fmt.Sprintf("role%d", i)}},
		Net:    &testEndpoint{l, addr},
		Secret: make([]byte, secretBytes),
	}
	if i > 1 {
		c.Seeds = []string{testAddr(1)}
	}
	if edit != nil {
		edit(&c)
	}
	g, err := New(c)
	if err != nil {
		l.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n := &testNode{Gossip: g, addr: addr}
	done := make(chan struct{})
	n.stop = func() { cancel(); <-done }
	l.mu.Lock()
	l.nodes[addr] = n
	l.mu.Unlock()
	go func() {
		defer close(done)
		if err := g.Run(ctx); err != nil {
			l.t.Errorf("run %s: %v", addr, err)
		}
	}()
	return n
}

func testAddr(i int) string { return fmt.Sprintf("10.0.%d.%d:7411", i/250, i%250+1) }

// setPartition blocks or unblocks all connections between as and bs.
func (l *testNetwork) setPartition(blocked bool, as, bs []*testNode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range as {
		for _, b := range bs {
			l.blocked[[2]string{a.addr, b.addr}] = blocked
			l.blocked[[2]string{b.addr, a.addr}] = blocked
		}
	}
}

func (l *testNetwork) reachableNode(from, to string) *testNode {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.blocked[[2]string{from, to}] {
		return nil
	}
	return l.nodes[to]
}

// testEndpoint is the Net of one node.
type testEndpoint struct {
	network *testNetwork
	addr    string
}

func (p *testEndpoint) Send(b []byte, addr string) error {
	if len(b) > maxPacketBytes {
		p.network.t.Errorf("packet of %d bytes, want at most %d", len(b), maxPacketBytes)
	}
	if n := p.network.reachableNode(p.addr, addr); n != nil {
		n.HandlePacket(b, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(p.addr)))
	}
	return nil
}

func (p *testEndpoint) Open(ctx context.Context, _ topology.NodeID, addr string) (net.Conn, error) {
	n := p.network.reachableNode(p.addr, addr)
	if n == nil {
		<-ctx.Done()
		return nil, errors.New("no answer")
	}
	ours, theirs := net.Pipe()
	p.network.group.Go(func() {
		n.HandleStream(theirs)
		theirs.Close() // as the real multiplexer does
	})
	return ours, nil
}

// awaitMembers waits up to limit until ok holds for the members that each node sees, and returns how long that took.
func awaitMembers(t *testing.T, limit time.Duration, nodes []*testNode, what string, ok func(map[topology.NodeID]Member) bool) time.Duration {
	t.Helper()
	start := time.Now()
	for _, n := range nodes {
		for {
			changed := n.Changed()
			ms := make(map[topology.NodeID]Member)
			for _, m := range n.Members() {
				ms[m.ID] = m
			}
			if ok(ms) {
				break
			}
			select {
			case <-changed:
			case <-time.After(limit - time.Since(start)):
				t.Fatalf("%s: not %s after %v: %+v", n.addr, what, limit, n.Members())
			}
		}
	}
	return time.Since(start)
}
