package orchestrator

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// pipeWriteDelay is how long a write takes, so that a failure can occur between a request and its response.
const pipeWriteDelay = time.Millisecond

// pipeNetwork connects nodes with in-memory pipes. A killed node just goes silent, as it would over UDP: its pipes stay
// open.
type pipeNetwork struct {
	together int // Config.Together of its nodes

	group sync.WaitGroup

	mu    sync.Mutex
	nodes map[string]*testNode // by address
	conns []*pipeConn
}

func newPipeNetwork() *pipeNetwork { return &pipeNetwork{nodes: make(map[string]*testNode)} }

// testNode is a node that runs only consensus and an orchestrator.
type testNode struct {
	network *pipeNetwork
	node    topology.Node
	log     *consensus.Consensus
	ctx     context.Context
	cancel  context.CancelFunc
	killed  atomic.Bool
}

// pipeConn is one node's end of a pipe.
type pipeConn struct {
	net.Conn
	owner *testNode
}

func (c *pipeConn) Write(p []byte) (int, error) {
	time.Sleep(pipeWriteDelay)
	if c.owner.killed.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// Close is not visible to the other end once the owner has been killed.
func (c *pipeConn) Close() error {
	if c.owner.killed.Load() {
		return c.SetDeadline(time.Unix(1, 0))
	}
	return c.Conn.Close()
}

func (n *testNode) Open(ctx context.Context, id topology.NodeID, addr string, s consensus.Stream) (net.Conn, error) {
	n.network.mu.Lock()
	to := n.network.nodes[addr]
	for _, n := range n.network.nodes {
		if n.node.ID == id {
			to = n
		}
	}
	n.network.mu.Unlock()
	if to == nil || to.killed.Load() || n.killed.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	a, b := net.Pipe()
	ours, theirs := &pipeConn{a, n}, &pipeConn{b, to}
	n.network.mu.Lock()
	n.network.conns = append(n.network.conns, ours, theirs)
	n.network.mu.Unlock()
	handle := map[consensus.Stream]func(context.Context, topology.NodeID, net.Conn){
		consensus.StreamRaft: to.log.HandleRaft, consensus.StreamWatch: to.log.HandleWatch, consensus.StreamPropose: to.log.HandlePropose,
	}[s]
	n.network.group.Go(func() { handle(to.ctx, n.node.ID, theirs) })
	return ours, nil
}

// start runs node i. The first node bootstraps the cluster, and the others watch its log.
func (c *pipeNetwork) start(t *testing.T, b *fakeCluster, i int, roles ...string) *testNode {
	n := &testNode{network: c, node: topology.Node{ID: topology.NodeID(fmt.Sprintf("n%02d", i)), Boot: 1, Addr: fmt.Sprintf("10.0.0.%d:7411", i), Roles: roles}}
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("WEIR_TEST_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("on", n.node.ID)
	}
	cfg := consensus.Config{ID: n.node.ID, Net: n, Log: log, Bootstrap: i == 1}
	if i > 1 {
		cfg.Seeds = []string{"10.0.0.1:7411"}
	}
	var err error
	if n.log, err = consensus.New(cfg); err != nil {
		t.Fatal(err)
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	c.mu.Lock()
	c.nodes[n.node.Addr] = n
	c.mu.Unlock()
	never := func() <-chan struct{} { return nil }
	o := New(Config{
		Self: n.node.ID, Members: b, Reports: healthyReports, ClusterLog: n.log, Electorate: n.log, Log: log, Together: c.together, MembersChanged: never,
	})
	c.group.Go(func() {
		if err := n.log.Run(n.ctx); err != nil {
			t.Errorf("%s: %v", n.node.ID, err)
		}
	})
	c.group.Go(func() { o.Run(n.ctx) })
	b.setMembers(n.asMember(gossip.StateAlive))
	return n
}

func (n *testNode) asMember(s gossip.State) gossip.Member {
	return gossip.Member{ID: n.node.ID, Boot: 1, Addr: n.node.Addr, Roles: n.node.Roles, State: s}
}

// kill stops a node like kill -9, without the others being notified.
func (n *testNode) kill() {
	n.killed.Store(true)
	n.network.mu.Lock()
	defer n.network.mu.Unlock()
	for _, l := range n.network.conns {
		if l.owner == n {
			l.Close()
		}
	}
	n.cancel()
}

// stop stops all nodes, and waits for their goroutines.
func (c *pipeNetwork) stop() {
	c.mu.Lock()
	for _, n := range c.nodes {
		n.killed.Store(true)
		n.cancel()
	}
	for _, l := range c.conns {
		l.Conn.Close()
	}
	c.mu.Unlock()
	c.group.Wait()
}
