package replica

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"weir/internal/base/wait"
	"weir/internal/state/store"
)

var nodeNames = []string{"a", "b", "c"}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// testCluster simulates three nodes, their network and their Raft log, in virtual time.
type testCluster struct {
	ctx       context.Context
	bugs      InjectedBugs
	workload  func(context.Context, *Replica) // runs alongside each replica; may be nil
	proposals sync.WaitGroup

	mu          sync.Mutex
	rng         *rand.Rand
	log         []Group // indexed by epoch
	nodes       map[string]*testNode
	partitioned map[string]bool // nothing that these nodes send to a peer arrives
	staleLog    map[string]bool // these nodes see no new log entries
	sentBytes   int
}

// testNode is one incarnation of a node.
type testNode struct {
	*Replica
	fs         *vfs.MemFS
	db         *store.DB
	ctx        context.Context
	stop       func()
	goroutines sync.WaitGroup
}

// run starts a new shard with the owner "a" and the candidate "b", and calls test.
func (c *testCluster) run(t *testing.T, seed uint64, test func()) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c.ctx = ctx
		c.rng = rand.New(rand.NewPCG(seed, 0))
		c.log = []Group{{}, {Epoch: 1, Owner: Member{Node: "a"}, Candidate: "b"}}
		c.nodes = make(map[string]*testNode)
		c.partitioned = make(map[string]bool)
		c.staleLog = make(map[string]bool)
		for _, name := range nodeNames {
			c.startNode(name, vfs.NewCrashableMem())
		}
		defer func() {
			cancel()
			for _, name := range nodeNames {
				c.crashNode(name)
			}
			c.proposals.Wait()
		}()
		test()
	})
}

func (c *testCluster) withLock(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *testCluster) randIntN(n int) (value int) {
	c.withLock(func() { value = c.rng.IntN(n) })
	return value
}

// sleepRandom sleeps for up to ms milliseconds, and reports whether ctx is still live.
func (c *testCluster) sleepRandom(ctx context.Context, ms int) bool {
	return wait.Sleep(ctx, time.Duration(1+c.randIntN(1000*ms))*time.Microsecond) == nil
}

func (c *testCluster) currentGroup() (g Group) {
	c.withLock(func() { g = c.log[len(c.log)-1] })
	return g
}

// changeGroup appends a new epoch to the log, if edit changes the group.
func (c *testCluster) changeGroup(edit func(g *Group)) {
	c.withLock(func() {
		g := c.log[len(c.log)-1]
		edit(&g)
		if g != c.log[g.Epoch] {
			g.Epoch++
			c.log = append(c.log, g)
		}
	})
}

func swapOwnerAndBackup(g *Group) {
	if g.Backup.Node != "" {
		g.Owner, g.Backup = g.Backup, g.Owner
	}
}

func promoteBackup(g *Group) {
	swapOwnerAndBackup(g)
	g.Backup = Member{}
}

// propose applies a change after a delay, even if the proposing node has crashed by then.
func (c *testCluster) propose(_ context.Context, change Change) error {
	c.proposals.Go(func() {
		c.sleepRandom(c.ctx, 150)
		c.changeGroup(func(g *Group) {
			switch {
			case change.Epoch != g.Epoch:
			case change.Kind == BindStore:
				g.Owner = change.Member
			case change.Kind == CopyComplete:
				g.Backup = change.Member
				g.Candidate = ""
			case change.Member.Node == g.Owner.Node:
				promoteBackup(g)
			case change.Member.Node == g.Backup.Node:
				g.Backup = Member{}
			default:
				g.Candidate = ""
			}
		})
	})
	return nil
}

// startNode starts a node, which initially may have an old view of the log.
func (c *testCluster) startNode(name string, fs *vfs.MemFS) {
	n := &testNode{fs: fs, db: must(store.OpenDB(store.Config{Dir: "state", FS: fs}))}
	n.ctx, n.stop = context.WithCancel(c.ctx)
	dial := func(_ context.Context, to string) (io.ReadWriteCloser, error) { return c.dial(n, to) }
	n.Replica = New(Config{Node: name, Local: must(n.db.Store("shard")), Dial: dial, Propose: c.propose, Bugs: c.bugs})
	c.withLock(func() {
		c.nodes[name] = n
		n.Update(c.log[max(0, len(c.log)-1-c.rng.IntN(5))])
	})
	n.goroutines.Go(func() { n.Run(n.ctx) })
	n.goroutines.Go(func() {
		for c.sleepRandom(n.ctx, 100) {
			c.withLock(func() {
				if !c.staleLog[name] {
					n.Update(c.log[len(c.log)-1])
				}
			})
		}
	})
	if c.workload != nil {
		n.goroutines.Go(func() { c.workload(n.ctx, n.Replica) })
	}
}

// crashNode simulates a power failure of a node, and returns what is left on its disk.
func (c *testCluster) crashNode(name string) *vfs.MemFS {
	synctest.Wait()
	n := c.nodes[name]
	fs := n.fs.CrashClone(vfs.CrashCloneCfg{})
	c.withLock(n.stop)
	n.goroutines.Wait()
	check(n.db.Close())
	return fs
}

func (c *testCluster) dial(from *testNode, name string) (io.ReadWriteCloser, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to := c.nodes[name]
	if to == nil || to.ctx.Err() != nil {
		return nil, errors.New("it is down")
	}
	near, far := net.Pipe()
	to.goroutines.Go(func() { to.Serve(to.ctx, delayedConn{far, c, to}) })
	return delayedConn{near, c, from}, nil
}

// delayedConn is one end of a stream whose writes are randomly delayed, and fail if the sender is partitioned.
type delayedConn struct {
	net.Conn
	cluster *testCluster
	from    *testNode
}

func (conn delayedConn) Write(p []byte) (int, error) {
	lost := !conn.cluster.sleepRandom(conn.from.ctx, 20)
	conn.cluster.withLock(func() {
		lost = lost || conn.cluster.partitioned[conn.from.self.Node]
		conn.cluster.sentBytes += len(p)
	})
	if lost {
		return 0, io.ErrClosedPipe
	}
	return conn.Conn.Write(p)
}

// waitUntil polls cond until it returns true, and panics after a minute.
func (c *testCluster) waitUntil(what string, cond func() bool) {
	for start := time.Now(); !cond(); c.sleepRandom(c.ctx, 20) {
		if time.Since(start) > time.Minute {
			panic("waited a minute until " + what)
		}
	}
}

// awaitOwner waits until the named node owns the shard, and returns its Owner.
func (c *testCluster) awaitOwner(name string) *Owner {
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	c.nodes[name].Update(c.currentGroup())
	return must(c.nodes[name].AwaitOwnership(ctx))
}

func readAll(s store.Store) (map[string]string, error) {
	all := make(map[string]string)
	return all, s.Scan(nil, nil, func(key, value []byte) bool {
		all[string(key)] = string(value)
		return true
	})
}

func batchOf(key, value string) *store.Batch {
	var b store.Batch
	b.Set([]byte(key), []byte(value))
	return &b
}
