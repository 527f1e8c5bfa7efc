package cachestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"weir/consensus"
	"weir/internal/exitcode"
	"weir/internal/responsecache"
	"weir/internal/state/store"
	"weir/stream"
	"weir/topology"
)

// cluster has services that reach each other through pipes.
type cluster struct {
	tb    testing.TB
	dir   string
	state consensus.State

	mu    sync.Mutex
	nodes map[topology.NodeID]*node
}

type node struct {
	*Service
	stop func() error
}

func newCluster(tb testing.TB) *cluster {
	return &cluster{tb: tb, dir: DirPath(tb.TempDir()), nodes: make(map[topology.NodeID]*node)}
}

func (c *cluster) State() *consensus.State                          { return &c.state }
func (c *cluster) Changed() <-chan struct{}                         { return nil }
func (c *cluster) Propose(context.Context, consensus.Command) error { return nil }

// start starts a node of a run.
func (c *cluster) start(id topology.NodeID) *node {
	return c.startWith(Config{Self: id, Dir: c.dir, OfRun: true})
}

func (c *cluster) startWith(cfg Config) *node {
	cfg.NoSync = true
	cfg.Ledger = c
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Older = func(id topology.NodeID) bool { return id == "old" }
	cfg.Beat = func(ctx context.Context, _ topology.NodeID) error {
		<-ctx.Done()
		return nil
	}
	cfg.Dial = func(_ context.Context, id topology.NodeID) (net.Conn, error) {
		c.mu.Lock()
		to := c.nodes[id]
		c.mu.Unlock()
		near, far := net.Pipe()
		if to == nil || !to.spawn(func() { to.Serve(context.Background(), cfg.Self, far) }) {
			return nil, net.ErrClosed
		}
		return near, nil
	}
	n := &node{Service: New(cfg)}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	n.stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	c.tb.Cleanup(func() { _ = n.stop() })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[cfg.Self] = n
	return n
}

func (n *node) memory(role string, decider byte) responsecache.Memory {
	return n.Memory("p", role, [16]byte{decider}, 0)
}

// recall returns the answer to a line, or "none".
func recall(t testing.TB, m responsecache.Memory, line byte) string {
	text, found, err := m.Recall(t.Context(), responsecache.Key{line})
	if err != nil {
		return err.Error()
	}
	if !found {
		return "none"
	}
	return string(text)
}

func recallLater(t *testing.T, m responsecache.Memory, line byte) <-chan string {
	got := make(chan string, 1)
	go func() { got <- recall(t, m, line) }()
	synctest.Wait()
	if len(got) > 0 {
		t.Fatalf("Recall has not waited, and returns %s", <-got)
	}
	return got
}

func put(t testing.TB, m responsecache.Memory, line byte, text string) string {
	t.Helper()
	stored, err := m.Store(t.Context(), responsecache.Key{line}, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return string(stored)
}

func expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	diff := cmp.Diff(want, got)
	if diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func codeOf(err error) int {
	failed, ok := errors.AsType[*exitcode.Error](err)
	if !ok {
		return exitcode.OK
	}
	return failed.Code
}

func bubble(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t)) })
}

func TestEqualLinesGetOneCall(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		a, b := c.start("a").memory("model", 1), c.start("b").memory("model", 1)
		expect(t, "the first recall", recall(t, a, 1), "none")
		waiting := recallLater(t, b, 1)
		a.Release(responsecache.Key{1})
		expect(t, "after a failure", <-waiting, "none")
		waiting = recallLater(t, a, 1)
		put(t, b, 1, "")
		expect(t, "after an empty answer", <-waiting, "")
		expect(t, "a second answer", put(t, a, 1, "late"), "")
		expect(t, "another decider", recall(t, c.nodes["a"].memory("model", 2), 1), "none")
	})
}

func TestHoldEndsWithItsCaller(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		a, b := c.start("a").memory("model", 1), c.start("b").memory("model", 1)
		recall(t, a, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _, err := b.Recall(ctx, responsecache.Key{1})
		if err == nil {
			t.Fatal("two callers hold a key")
		}
		a.Release(responsecache.Key{1})
		expect(t, "after a recall was given up", recall(t, b, 1), "none")
		waiting := recallLater(t, a, 1)
		_ = c.nodes["b"].stop()
		expect(t, "after the caller's node was lost", <-waiting, "none")
	})
}

func TestAnotherNodeTakesTheStore(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		a, b := c.start("a").memory("model", 1), c.start("b").memory("model", 1)
		put(t, a, 1, "one")
		recall(t, a, 2)
		recall(t, b, 3)
		waiting := recallLater(t, b, 2)
		_ = c.nodes["a"].stop()
		expect(t, "a line that the holder had in flight", <-waiting, "none")
		expect(t, "a stored line", recall(t, b, 1), "one")
		put(t, b, 3, "three")
		expect(t, "on the holder's return", recall(t, c.start("a").memory("model", 1), 3), "three")
		_ = filepath.WalkDir(c.dir, func(path string, d fs.DirEntry, _ error) error {
			info, err := d.Info()
			if err == nil && info.Size() > 0 && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return nil
		})
	})
}

func TestAnswersExpire(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		n := c.start("a")
		brief, shared, lasting := n.Memory("p", "a", [16]byte{1}, time.Minute), n.Memory("p", "b", [16]byte{2}, time.Minute), n.memory("c", 2)
		for i := range 2*sweepKeys + 1 {
			_, _ = brief.Store(t.Context(), responsecache.Key{byte(i), byte(i >> 8)}, []byte("old"))
		}
		put(t, shared, 1, "old")
		expect(t, "in time", recall(t, brief, 1), "old")
		expect(t, "for another role", recall(t, lasting, 1), "old")
		time.Sleep(time.Minute)
		expect(t, "too late", recall(t, brief, 1), "none")
		expect(t, "the next answer", put(t, brief, 1, "new"), "new")
		time.Sleep(sweepEvery)
		expect(t, "answers after a sweep", count(t, n, tableAnswers), 1)
		expect(t, "for a role that lets none expire", recall(t, lasting, 1), "old")
	})
}

func count(t *testing.T, n *node, in table) (keys int) {
	synctest.Wait()
	err := n.dir.open.store.Scan(in.key(nil), store.PrefixEnd(in.key(nil)), func(_, _ []byte) bool {
		keys++
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestForget(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		n := c.start("a")
		for decider, role := range []string{"model", "model", "before", "other", "before", "last"} {
			put(t, n.memory(role, byte(decider)), 1, "kept")
		}
		recall(t, n.memory("model", 2), 1)
		err := n.Forget(t.Context(), "p", "model", [16]byte{4})
		expect(t, "Forget", err, nil)
		expect(t, "a busy store", codeOf(DeleteResponses(c.dir, "last")), exitcode.Busy)
		_ = n.stop()
		expect(t, "Forget without a node", DeleteResponses(c.dir, "last"), nil)
		expect(t, "DropJournal", DeleteJournal(c.dir), nil)
		n = c.start("a")
		for decider, want := range []string{"none", "none", "none", "kept", "none", "none"} {
			expect(t, fmt.Sprint("decider ", decider), recall(t, n.memory("model", byte(decider)), 1), want)
		}
	})
}

// full is a store whose commits wait for room.
type full struct {
	store.Store
	room chan struct{}
}

func (f full) Commit(ctx context.Context, b *store.Batch) error {
	<-f.room
	return f.Store.Commit(ctx, b)
}

func TestFullDiskMakesCallsWait(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		n := c.start("a")
		m := n.memory("model", 1)
		put(t, m, 1, "one")
		recall(t, m, 2)
		time.Sleep(time.Second)
		room := make(chan struct{})
		n.dir.open.mu.Lock()
		n.dir.open.store = full{n.dir.open.store, room}
		n.dir.open.mu.Unlock()
		stored := make(chan string, 1)
		go func() { stored <- put(t, m, 2, "two") }()
		time.Sleep(time.Minute)
		waiting := recallLater(t, m, 3)
		expect(t, "a stored answer", recall(t, m, 1), "one")
		expect(t, "answers that went on unstored", len(stored), 0)
		close(room)
		expect(t, "a new line", <-waiting, "none")
		expect(t, "the answer that has waited", recall(t, m, 2), "two")
	})
}

func TestUnusableStoreEndsTheNode(t *testing.T) {
	for want, spoil := range map[int]func(*cluster) error{
		exitcode.Disk: func(c *cluster) error { return os.WriteFile(c.dir, nil, 0o600) },
		exitcode.Config: func(c *cluster) error {
			n := c.start("a")
			put(t, n.memory("model", 1), 1, "one")
			return errors.Join(n.stop(), edit(c.dir, func(_ store.Store, b *store.Batch) error {
				b.Set(tableVersion.key(nil), []byte("2"))
				return nil
			}))
		},
	} {
		c := newCluster(t)
		expect(t, "spoil", spoil(c), nil)
		n := c.start("a")
		_, _, err := n.memory("model", 1).Recall(n.life, responsecache.Key{1})
		if err == nil {
			t.Error("a call may begin")
		}
		expect(t, "exit code", codeOf(n.stop()), want)
	}
}

func TestAnswerTooLarge(t *testing.T) {
	m := newCluster(t).start("a").memory("model", 1)
	recall(t, m, 1)
	_, err := m.Store(t.Context(), responsecache.Key{1}, make([]byte, responsecache.MaxResponseBytes+1))
	expect(t, "refused", errors.Is(err, responsecache.ErrTooLarge), true)
	expect(t, "the next recall", recall(t, m, 1), "none")
}

func TestJournal(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		a, b := c.start("a"), c.start("b")
		j := a.Journal("p", "model", [16]byte{1})
		record := func(gen, seq uint64) responsecache.Record { return responsecache.Record{Source: 7, Gen: gen, Seq: seq} }
		pieces := []responsecache.Piece{{Lines: 2, Outputs: []byte("ab")}, {First: 300, Lines: 1, Outputs: []byte("c")}}
		expect(t, "before the first piece", j.Find(t.Context(), record(5, 1)), nil)
		a.Passed("p", 7, 5, 1)
		expect(t, "a store without need", exists(c.dir), false)
		for _, r := range []responsecache.Record{record(4, 9), record(5, 1), record(5, 2), record(6, 0), {Source: 8}} {
			j.Add(r, pieces[1])
			j.Add(r, pieces[0])
		}
		expect(t, "Flush", j.Flush(t.Context()), nil)
		_ = a.stop()
		j = b.Journal("renamed", "model", [16]byte{1})
		expect(t, "on another node", j.Find(t.Context(), record(5, 1)), pieces)
		expect(t, "after an edit", b.Journal("p", "model", [16]byte{2}).Find(t.Context(), record(5, 1)), nil)
		b.Passed("p", 7, 5, 2)
		expect(t, "pieces after a checkpoint", count(t, b, tableJournal), 4)
		expect(t, "the record after it", j.Find(t.Context(), record(5, 2)), pieces)
		_ = b.stop()
		expect(t, "DropJournal", DeleteJournal(c.dir), nil)
		expect(t, "from the start", c.start("a").Journal("p", "model", [16]byte{1}).Find(t.Context(), record(5, 2)), nil)
	})
}

func TestJournalOfStandingNodes(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		c.state.Roster = []topology.Node{{ID: "old", Disk: true}, {ID: "tap", Disk: true}, {ID: "worker"}}
		c.state.Pipelines = []consensus.Pipeline{{
			Pipeline: topology.Pipeline{Name: "p"},
			Claims:   []consensus.Claim{{Role: "in", Partition: "1", Holder: "tap"}, {Role: "in", Partition: "2", Holder: "old"}},
		}}
		tap, worker := c.startWith(Config{Self: "tap", Dir: c.dir}), c.startWith(Config{Self: "worker"})
		expect(t, "a memory beside an older node", worker.memory("model", 1), nil)
		j := worker.Journal("p", "model", [16]byte{})
		kept, old := responsecache.Record{Source: stream.SourceID("p", "in", "1")}, responsecache.Record{Source: stream.SourceID("p", "in", "2")}
		piece := responsecache.Piece{Outputs: []byte("a")}
		began := time.Now()
		j.Add(kept, piece)
		j.Add(old, piece)
		expect(t, "Flush", j.Flush(t.Context()), nil)
		expect(t, "a piece", j.Find(t.Context(), kept), []responsecache.Piece{piece})
		expect(t, "a piece of an older node's source", j.Find(t.Context(), old), nil)
		expect(t, "the wait", time.Since(began), 0)
		tap.Removed("p")
		expect(t, "pieces of a removed pipeline", count(t, tap, tableJournal), 0)
		_ = tap.stop()
		j.Find(t.Context(), kept)
		j.Find(t.Context(), kept)
		expect(t, "the wait for a dead node", time.Since(began), journalWait)
	})
}

func FuzzMessage(f *testing.F) {
	f.Add(message{op: opStore, id: 9, maxAge: time.Hour, role: "p/r", key: make([]byte, keyBytes), value: []byte("a")}.append(nil)[4:])
	f.Add(message{op: opFound, value: appendPiece(nil, responsecache.Piece{First: 1, Lines: 2, Outputs: []byte("a")})}.append(nil)[4:])
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := parseMessage(body)
		if err != nil {
			return
		}
		again, err := parseMessage(m.append(nil)[4:])
		if err != nil || !cmp.Equal(m, again, cmp.AllowUnexported(m)) {
			t.Errorf("%+v becomes %+v, %v", m, again, err)
		}
		unstamp(m.value, time.Time{}, m.maxAge)
		for _, p := range parsePieces(m.value) {
			if p.First < 0 || p.Lines < 0 {
				t.Errorf("piece %+v", p)
			}
		}
	})
}
