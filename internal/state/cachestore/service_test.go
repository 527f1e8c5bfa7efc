package cachestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"weir/consensus/state"
	"weir/internal/failure/exitcode"
	"weir/internal/responsecache"
	"weir/internal/state/store"
	"weir/stream"
	"weir/topology"
)

// testCluster is a set of services that are connected by in-memory pipes.
type testCluster struct {
	tb    testing.TB
	dir   string
	state state.State

	mu    sync.Mutex
	nodes map[topology.NodeID]*testNode
}

type testNode struct {
	*Service
	stop func() error
}

func newTestCluster(tb testing.TB) *testCluster {
	return &testCluster{tb: tb, dir: DirPath(tb.TempDir()), nodes: make(map[topology.NodeID]*testNode)}
}

func (c *testCluster) State() *state.State                          { return &c.state }
func (c *testCluster) Changed() <-chan struct{}                     { return nil }
func (c *testCluster) Propose(context.Context, state.Command) error { return nil }

// start starts a node that belongs to a single run.
func (c *testCluster) start(id topology.NodeID) *testNode {
	return c.startWith(Config{Self: id, Dir: c.dir, OfRun: true})
}

func (c *testCluster) startWith(cfg Config) *testNode {
	cfg.NoSync = true
	cfg.ClusterLog = c
	cfg.Log = slog.New(slog.DiscardHandler)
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
	n := &testNode{Service: New(cfg)}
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

func (n *testNode) cache(role string, fingerprint byte) responsecache.Memory {
	return n.OpenCache("p", role, responsecache.Decider{Digest: [16]byte{fingerprint}}, 0)
}

// lookUp returns the cached response for a line, or "none".
func lookUp(t testing.TB, m responsecache.Memory, line byte) string {
	text, found, err := m.Recall(t.Context(), responsecache.Key{line})
	if err != nil {
		return err.Error()
	}
	if !found {
		return "none"
	}
	return string(text)
}

func lookUpAsync(t *testing.T, m responsecache.Memory, line byte) <-chan string {
	got := make(chan string, 1)
	go func() { got <- lookUp(t, m, line) }()
	synctest.Wait()
	if len(got) > 0 {
		t.Fatalf("Recall has not waited, and returns %s", <-got)
	}
	return got
}

func storeResponse(t testing.TB, m responsecache.Memory, line byte, text string) string {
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

func exitCodeOf(err error) int {
	failed, ok := errors.AsType[*exitcode.Error](err)
	if !ok {
		return exitcode.OK
	}
	return failed.Code
}

func runInVirtualTime(t *testing.T, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newTestCluster(t)) })
}

func TestEqualLinesGetOneCall(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a").cache("model", 1), c.start("b").cache("model", 1)
		expect(t, "the first recall", lookUp(t, a, 1), "none")
		waiting := lookUpAsync(t, b, 1)
		a.Release(responsecache.Key{1})
		expect(t, "after a failure", <-waiting, "none")
		waiting = lookUpAsync(t, a, 1)
		storeResponse(t, b, 1, "")
		expect(t, "after an empty answer", <-waiting, "")
		expect(t, "a second answer", storeResponse(t, a, 1, "late"), "")
		expect(t, "another decider", lookUp(t, c.nodes["a"].cache("model", 2), 1), "none")
	})
}

func TestRejectedResponseIsReplaced(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a").cache("model", 1), c.start("b").cache("model", 1)
		isFound := func(rejected string) bool {
			_, found, _ := a.(responsecache.Replacer).RecallOther(t.Context(), responsecache.Key{1}, []byte(rejected))
			return found
		}
		storeResponse(t, a, 1, "")
		storeResponse(t, a, 2, "kept")
		expect(t, "another response is found", isFound("other"), true)
		expect(t, "the rejected response is found", isFound(""), false)
		a.Release(responsecache.Key{1})
		expect(t, "a store without the lock", storeResponse(t, a, 1, "late"), "")
		isFound("")
		waiting := lookUpAsync(t, b, 1)
		expect(t, "a store with the lock", storeResponse(t, a, 1, "new"), "new")
		expect(t, "a waiting lookup", <-waiting, "new")

		entry, _ := responsecache.ParseEntry(responsecache.Entry{Fingerprint: [16]byte{1}, Key: responsecache.Key{1}}.String())
		expect(t, "ForgetEntry", c.nodes["b"].ForgetEntry(t.Context(), "p", entry), nil)
		expect(t, "the forgotten line", lookUp(t, a, 1), "none")
		expect(t, "another line", lookUp(t, a, 2), "kept")
	})
}

func TestKeyLockEndsWithItsCaller(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a").cache("model", 1), c.start("b").cache("model", 1)
		lookUp(t, a, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _, err := b.Recall(ctx, responsecache.Key{1})
		if err == nil {
			t.Fatal("two callers hold a key")
		}
		a.Release(responsecache.Key{1})
		expect(t, "after a recall was given up", lookUp(t, b, 1), "none")
		waiting := lookUpAsync(t, a, 1)
		_ = c.nodes["b"].stop()
		expect(t, "after the caller's node was lost", <-waiting, "none")
	})
}

func TestAnotherNodeTakesTheStore(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a").cache("model", 1), c.start("b").cache("model", 1)
		storeResponse(t, a, 1, "one")
		lookUp(t, a, 2)
		lookUp(t, b, 3)
		waiting := lookUpAsync(t, b, 2)
		_ = c.nodes["a"].stop()
		expect(t, "a line that the holder had in flight", <-waiting, "none")
		expect(t, "a stored line", lookUp(t, b, 1), "one")
		storeResponse(t, b, 3, "three")
		expect(t, "on the holder's return", lookUp(t, c.start("a").cache("model", 1), 3), "three")
		_ = filepath.WalkDir(c.dir, func(path string, d fs.DirEntry, _ error) error {
			info, err := d.Info()
			if err == nil && info.Size() > 0 && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return nil
		})
	})
}

func TestResponsesExpire(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		n := c.start("a")
		brief, shared, lasting := n.OpenCache("p", "a", responsecache.Decider{Digest: [16]byte{1}}, time.Minute), n.OpenCache("p", "b", responsecache.Decider{Digest: [16]byte{2}}, time.Minute), n.cache("c", 2)
		for i := range 2*gcKeysPerStep + 1 {
			_, _ = brief.Store(t.Context(), responsecache.Key{byte(i), byte(i >> 8)}, []byte("old"))
		}
		storeResponse(t, shared, 1, "old")
		expect(t, "in time", lookUp(t, brief, 1), "old")
		expect(t, "for another role", lookUp(t, lasting, 1), "old")
		time.Sleep(time.Minute)
		expect(t, "too late", lookUp(t, brief, 1), "none")
		expect(t, "the next answer", storeResponse(t, brief, 1, "new"), "new")
		time.Sleep(gcInterval)
		expect(t, "answers after a sweep", countKeys(t, n, prefixResponses), 1)
		expect(t, "for a role that lets none expire", lookUp(t, lasting, 1), "old")
	})
}

func countKeys(t *testing.T, n *testNode, prefix keyPrefix) (keys int) {
	synctest.Wait()
	err := n.dirStore.server.store.Scan(prefix.key(nil), store.PrefixEnd(prefix.key(nil)), func(_, _ []byte) bool {
		keys++
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestForget(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		n := c.start("a")
		for decider, role := range []string{"model", "model", "before", "other", "before", "last"} {
			storeResponse(t, n.cache(role, byte(decider)), 1, "kept")
		}
		lookUp(t, n.cache("model", 2), 1)
		err := n.Forget(t.Context(), "p", "model", [16]byte{4})
		expect(t, "Forget", err, nil)
		expect(t, "a busy store", exitCodeOf(DeleteResponses(c.dir, "last")), exitcode.Busy)
		_ = n.stop()
		expect(t, "Forget without a node", DeleteResponses(c.dir, "last"), nil)
		expect(t, "DropJournal", DeleteJournal(c.dir), nil)
		n = c.start("a")
		for decider, want := range []string{"none", "none", "none", "kept", "none", "none"} {
			expect(t, fmt.Sprint("decider ", decider), lookUp(t, n.cache("model", byte(decider)), 1), want)
		}
	})
}

// fullDiskStore is a store whose commits block until disk space is freed.
type fullDiskStore struct {
	store.Store
	spaceFreed chan struct{}
}

func (f fullDiskStore) Commit(ctx context.Context, b *store.Batch) error {
	<-f.spaceFreed
	return f.Store.Commit(ctx, b)
}

func TestFullDiskMakesCallsWait(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		n := c.start("a")
		m := n.cache("model", 1)
		storeResponse(t, m, 1, "one")
		lookUp(t, m, 2)
		time.Sleep(time.Second)
		room := make(chan struct{})
		n.dirStore.server.mu.Lock()
		n.dirStore.server.store = fullDiskStore{n.dirStore.server.store, room}
		n.dirStore.server.mu.Unlock()
		stored := make(chan string, 1)
		go func() { stored <- storeResponse(t, m, 2, "two") }()
		time.Sleep(time.Minute)
		waiting := lookUpAsync(t, m, 3)
		expect(t, "a stored answer", lookUp(t, m, 1), "one")
		expect(t, "answers that went on unstored", len(stored), 0)
		close(room)
		expect(t, "a new line", <-waiting, "none")
		expect(t, "the answer that has waited", lookUp(t, m, 2), "two")
	})
}

func TestUnusableStoreStopsTheNode(t *testing.T) {
	for want, spoil := range map[int]func(*testCluster) error{
		exitcode.Disk: func(c *testCluster) error { return os.WriteFile(c.dir, nil, 0o600) },
		exitcode.Config: func(c *testCluster) error {
			n := c.start("a")
			storeResponse(t, n.cache("model", 1), 1, "one")
			return errors.Join(n.stop(), updateOffline(c.dir, func(_ store.Store, b *store.Batch) error {
				b.Set(prefixVersion.key(nil), []byte("2"))
				return nil
			}))
		},
	} {
		c := newTestCluster(t)
		expect(t, "spoil", spoil(c), nil)
		n := c.start("a")
		_, _, err := n.cache("model", 1).Recall(n.ctx, responsecache.Key{1})
		if err == nil {
			t.Error("a call may begin")
		}
		expect(t, "exit code", exitCodeOf(n.stop()), want)
	}
}

func TestResponseTooLarge(t *testing.T) {
	m := newTestCluster(t).start("a").cache("model", 1)
	lookUp(t, m, 1)
	_, err := m.Store(t.Context(), responsecache.Key{1}, make([]byte, responsecache.MaxResponseBytes+1))
	expect(t, "refused", errors.Is(err, responsecache.ErrTooLarge), true)
	expect(t, "the next recall", lookUp(t, m, 1), "none")
}

func TestJournal(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a"), c.start("b")
		j := a.Journal("p", "model", [16]byte{1})
		record := func(gen, seq uint64) responsecache.Record { return responsecache.Record{Source: 7, Gen: gen, Seq: seq} }
		pieces := []responsecache.Piece{{Lines: 2, Outputs: []byte("ab")}, {First: 300, Lines: 1, Outputs: []byte("c")}}
		expect(t, "before the first piece", j.Find(t.Context(), record(5, 1)), nil)
		a.Passed("p", 7, 5, 1)
		expect(t, "a store without need", storeExists(c.dir), false)
		for _, r := range []responsecache.Record{record(4, 9), record(5, 1), record(5, 2), record(6, 0), {Source: 8}} {
			j.Add(r, pieces[1])
			j.Add(r, pieces[0])
		}
		expect(t, "Flush", j.Flush(t.Context()), nil)
		expect(t, "the highest key", j.Find(t.Context(), responsecache.Record{Source: 8}), pieces)
		expect(t, "a lower key", j.Find(t.Context(), record(4, 9)), pieces)
		expect(t, "a higher key needs no request", a.dirStore.lacksChunks(journalKey("", 8, 0, 1)), true)
		remote, absent := b.Journal("p", "model", [16]byte{1}), []responsecache.Record{record(5, 3), {Source: 9}}
		remote.Add(record(5, 0), pieces[0]) // may still be in flight
		missing := responsecache.Missing(t.Context(), remote, append(absent, record(5, 0), record(5, 1), responsecache.Record{Source: 8}))
		maps.DeleteFunc(missing, func(_ responsecache.Record, isMissing bool) bool { return !isMissing })
		expect(t, "Missing", missing, map[responsecache.Record]bool{absent[0]: true, absent[1]: true})
		expect(t, "Flush on another node", remote.Flush(t.Context()), nil)
		_ = a.stop()
		j = b.Journal("renamed", "model", [16]byte{1})
		expect(t, "on another node", j.Find(t.Context(), record(5, 1)), pieces)
		expect(t, "after an edit", b.Journal("p", "model", [16]byte{2}).Find(t.Context(), record(5, 1)), nil)
		b.Passed("p", 7, 5, 2)
		expect(t, "pieces after a checkpoint", countKeys(t, b, prefixJournal), 8)
		expect(t, "a later generation", j.Find(t.Context(), record(6, 0)), pieces)
		b.BeginGeneration(t.Context(), "p", 7, 5)
		expect(t, "pieces of one generation", countKeys(t, b, prefixJournal), 4)
		expect(t, "the record after it", j.Find(t.Context(), record(5, 2)), pieces)
		_ = b.stop()
		expect(t, "DropJournal", DeleteJournal(c.dir), nil)
		expect(t, "from the start", c.start("a").Journal("p", "model", [16]byte{1}).Find(t.Context(), record(5, 2)), nil)
	})
}

func TestJournalOfLongRunningPipeline(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		c.state.Roster = []topology.Node{{ID: "tap", Disk: true}, {ID: "worker"}}
		c.state.Pipelines = []state.Pipeline{{
			Pipeline: topology.Pipeline{Name: "p"},
			Claims:   []state.Claim{{Role: "in", Partition: "1", Holder: "tap"}},
		}}
		tap, worker := c.startWith(Config{Self: "tap", Dir: c.dir}), c.startWith(Config{Self: "worker"})
		j := worker.Journal("p", "model", [16]byte{})
		kept := responsecache.Record{Source: stream.SourceID("p", "in", "1")}
		piece := responsecache.Piece{Outputs: []byte("a")}
		began := time.Now()
		j.Add(kept, piece)
		expect(t, "Flush", j.Flush(t.Context()), nil)
		expect(t, "a piece", j.Find(t.Context(), kept), []responsecache.Piece{piece})
		expect(t, "the wait", time.Since(began), 0)
		tap.Removed("p")
		expect(t, "pieces of a removed pipeline", countKeys(t, tap, prefixJournal), 0)
		_ = tap.stop()
		unclaimed := responsecache.Record{Source: stream.SourceID("p", "in", "2")}
		expect(t, "missing without a store", responsecache.Missing(t.Context(), j, []responsecache.Record{unclaimed})[unclaimed], false)
		expect(t, "missing from a dead node", responsecache.Missing(t.Context(), j, []responsecache.Record{kept})[kept], false)
		began = time.Now()
		j.Find(t.Context(), kept)
		j.Find(t.Context(), kept)
		expect(t, "the wait for a dead node", time.Since(began), journalTimeout)
	})
}

func FuzzMessage(f *testing.F) {
	f.Add(message{op: opStore, id: 9, maxAge: time.Hour, role: "p/r", key: make([]byte, cacheKeyBytes), value: []byte("a")}.appendTo(nil)[4:])
	f.Add(message{op: opFound, value: appendChunk(nil, responsecache.Piece{First: 1, Lines: 2, Outputs: []byte("a")})}.appendTo(nil)[4:])
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := parseMessage(body)
		if err != nil {
			return
		}
		again, err := parseMessage(m.appendTo(nil)[4:])
		if err != nil || !cmp.Equal(m, again, cmp.AllowUnexported(m)) {
			t.Errorf("%+v becomes %+v, %v", m, again, err)
		}
		decodeResponse(m.value, time.Time{}, m.maxAge)
		for _, p := range parseChunks(m.value) {
			if p.First < 0 || p.Lines < 0 {
				t.Errorf("piece %+v", p)
			}
		}
	})
}
