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

var names = []string{"a", "b", "c"}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// world is three nodes, their network and their log, in virtual time.
type world struct {
	ctx  context.Context
	bugs InjectedBugs
	use  func(context.Context, *Replica) // runs beside each replica; nil: nothing does
	all  sync.WaitGroup

	mu    sync.Mutex
	rng   *rand.Rand
	log   []Group // by epoch
	nodes map[string]*node
	cut   map[string]bool // Nothing that these nodes send to a peer arrives.
	deaf  map[string]bool // These learn nothing new of the log.
	sent  int             // bytes
}

// node is one start of a node.
type node struct {
	*Replica
	fs    *vfs.MemFS
	db    *store.DB
	ctx   context.Context
	stop  func()
	group sync.WaitGroup
}

// run starts a new shard with the owner a and the candidate b.
func (w *world) run(t *testing.T, seed uint64, test func()) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w.ctx = ctx
		w.rng = rand.New(rand.NewPCG(seed, 0))
		w.log = []Group{{}, {Epoch: 1, Owner: Member{Node: "a"}, Candidate: "b"}}
		w.nodes = make(map[string]*node)
		w.cut = make(map[string]bool)
		w.deaf = make(map[string]bool)
		for _, name := range names {
			w.start(name, vfs.NewCrashableMem())
		}
		defer func() {
			cancel()
			for _, name := range names {
				w.kill(name)
			}
			w.all.Wait()
		}()
		test()
	})
}

func (w *world) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *world) draw(n int) (drawn int) {
	w.locked(func() { drawn = w.rng.IntN(n) })
	return drawn
}

// pause waits for up to so many milliseconds, and reports whether ctx has lasted.
func (w *world) pause(ctx context.Context, ms int) bool {
	return wait.Sleep(ctx, time.Duration(1+w.draw(1000*ms))*time.Microsecond) == nil
}

func (w *world) group() (g Group) {
	w.locked(func() { g = w.log[len(w.log)-1] })
	return g
}

// regroup appends to the log, if edit changes the group.
func (w *world) regroup(edit func(g *Group)) {
	w.locked(func() {
		g := w.log[len(w.log)-1]
		edit(&g)
		if g != w.log[g.Epoch] {
			g.Epoch++
			w.log = append(w.log, g)
		}
	})
}

func swap(g *Group) {
	if g.Backup.Node != "" {
		g.Owner, g.Backup = g.Backup, g.Owner
	}
}

func promote(g *Group) {
	swap(g)
	g.Backup = Member{}
}

// propose applies a change later, even if its node has died by then.
func (w *world) propose(_ context.Context, c Change) error {
	w.all.Go(func() {
		w.pause(w.ctx, 150)
		w.regroup(func(g *Group) {
			switch {
			case c.Epoch != g.Epoch:
			case c.Kind == BindStore:
				g.Owner = c.Member
			case c.Kind == CopyComplete:
				g.Backup = c.Member
				g.Candidate = ""
			case c.Member.Node == g.Owner.Node:
				promote(g)
			case c.Member.Node == g.Backup.Node:
				g.Backup = Member{}
			default:
				g.Candidate = ""
			}
		})
	})
	return nil
}

// start starts a node, which at first has an old view of the log.
func (w *world) start(name string, fs *vfs.MemFS) {
	n := &node{fs: fs, db: must(store.OpenDB(store.Config{Dir: "state", FS: fs}))}
	n.ctx, n.stop = context.WithCancel(w.ctx)
	dial := func(_ context.Context, to string) (io.ReadWriteCloser, error) { return w.dial(n, to) }
	n.Replica = New(Config{Node: name, Local: must(n.db.Store("shard")), Dial: dial, Propose: w.propose, Bugs: w.bugs})
	w.locked(func() {
		w.nodes[name] = n
		n.Update(w.log[max(0, len(w.log)-1-w.rng.IntN(5))])
	})
	n.group.Go(func() { n.Run(n.ctx) })
	n.group.Go(func() {
		for w.pause(n.ctx, 100) {
			w.locked(func() {
				if !w.deaf[name] {
					n.Update(w.log[len(w.log)-1])
				}
			})
		}
	})
	if w.use != nil {
		n.group.Go(func() { w.use(n.ctx, n.Replica) })
	}
}

// kill cuts the power of a node, and returns what its disk has then.
func (w *world) kill(name string) *vfs.MemFS {
	synctest.Wait()
	n := w.nodes[name]
	fs := n.fs.CrashClone(vfs.CrashCloneCfg{})
	w.locked(n.stop)
	n.group.Wait()
	check(n.db.Close())
	return fs
}

func (w *world) dial(from *node, name string) (io.ReadWriteCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	to := w.nodes[name]
	if to == nil || to.ctx.Err() != nil {
		return nil, errors.New("it is down")
	}
	near, far := net.Pipe()
	to.group.Go(func() { to.Serve(to.ctx, wire{far, w, to}) })
	return wire{near, w, from}, nil
}

// wire is one end of a stream with delays.
type wire struct {
	net.Conn
	w    *world
	from *node
}

func (c wire) Write(p []byte) (int, error) {
	lost := !c.w.pause(c.from.ctx, 20)
	c.w.locked(func() {
		lost = lost || c.w.cut[c.from.self.Node]
		c.w.sent += len(p)
	})
	if lost {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(p)
}

// until waits for a state.
func (w *world) until(what string, done func() bool) {
	for began := time.Now(); !done(); w.pause(w.ctx, 20) {
		if time.Since(began) > time.Minute {
			panic("waited a minute until " + what)
		}
	}
}

// own returns the Owner of a node.
func (w *world) own(name string) *Owner {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	w.nodes[name].Update(w.group())
	return must(w.nodes[name].AwaitOwnership(ctx))
}

func content(s store.Store) (map[string]string, error) {
	all := make(map[string]string)
	return all, s.Scan(nil, nil, func(key, value []byte) bool {
		all[string(key)] = string(value)
		return true
	})
}

func set(key, value string) *store.Batch {
	var b store.Batch
	b.Set([]byte(key), []byte(value))
	return &b
}
