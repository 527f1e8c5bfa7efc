package receive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// keyedCluster is the pipeline tap -> map -> sink, with keyed edges. Several nodes serve the role map, and tests add
// them, remove them, crash them or break their links.
type keyedCluster struct {
	t      *testing.T
	rig    *testRig
	budget *datapath.Budget
	tap    *send.Outlet
	sink   *Inlet
	out    *keyOrderSink
	handle func(node topology.NodeID, r stream.Record) error
	hooks  *datapath.Hooks
	dead   func(context.Context, stream.Letter) error

	nodes map[topology.NodeID]*keyedNode
}

// keyedNode is a node of the role map.
type keyedNode struct {
	id     topology.NodeID
	in     *Inlet
	up     *testLink
	down   *testLink
	cancel context.CancelFunc
}

var firstFieldKey = topology.Key{Kind: topology.KeyField, Field: 1}

func newKeyedCluster(t *testing.T, hooks *datapath.Hooks, handle func(topology.NodeID, stream.Record) error) *keyedCluster {
	kc := &keyedCluster{t: t, rig: newTestRig(t), budget: datapath.NewBudget(0), out: &keyOrderSink{count: make(map[string]int)}, handle: handle,
		hooks: hooks, nodes: make(map[topology.NodeID]*keyedNode)}
	kc.tap = kc.keyedOutlet("tap", "map")
	kc.sink, _ = kc.rig.sink("sink", kc.out)
	return kc
}

// keyedOutlet creates the outlet of a role with one keyed edge, whose slots have no owner yet.
func (kc *keyedCluster) keyedOutlet(role, to string) *send.Outlet {
	o := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: role, Budget: kc.budget, Hooks: kc.hooks,
		Fail: func(_, reason string, exit int) { kc.rig.failed <- reason }})
	edge := topology.Edge{From: role, To: to}
	o.Route(map[topology.Edge]topology.Route{edge: {Key: firstFieldKey, Owners: new(topology.Owners)}})
	o.Revise([]topology.Edge{edge}, "")
	return o
}

// assignSlots distributes the slots of the role map among the given nodes.
func (kc *keyedCluster) assignSlots(ids ...topology.NodeID) {
	kc.tap.Route(routeTo("tap", "map", ids...))
}

func routeTo(from, to string, ids ...topology.NodeID) map[topology.Edge]topology.Route {
	var roster []topology.Node
	for _, id := range ids {
		roster = append(roster, topology.Node{ID: id, Roles: []string{to}})
	}
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: to}}}
	return map[topology.Edge]topology.Route{{From: from, To: to}: {Key: firstFieldKey, Owners: p.OwnersOf(to, roster)}}
}

// start runs a node.
func (kc *keyedCluster) start(id topology.NodeID) *keyedNode {
	ctx, die := context.WithCancel(kc.rig.ctx)
	mid := kc.keyedOutlet("map", "sink")
	mid.Route(routeTo("map", "sink", "n9"))
	n := &keyedNode{id: id, cancel: die}
	var mu sync.Mutex
	busy := make(map[string]bool)
	n.in = NewInlet(InletConfig{Role: "map", Outlet: mid, Budget: kc.budget, Capacity: 8, Attempts: kc.attempts(), Dead: kc.dead, Log: slog.New(slog.DiscardHandler),
		Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			keys := keysOf(r.Body)
			mu.Lock()
			for key := range keys {
				if busy[key] {
					kc.t.Errorf("%s handles two records of key %s at once", id, key)
				}
				busy[key] = true
			}
			mu.Unlock()
			err := kc.handle(id, r)
			mu.Lock()
			for key := range keys {
				delete(busy, key)
			}
			mu.Unlock()
			if err != nil {
				return err
			}
			return e.Emit(ctx, r.Out)
		})})
	kc.rig.group.Go(func() {
		_ = n.in.Run(ctx)
		mid.Close()
	})
	n.down = kc.rig.linkFrom(id, mid, "map", "sink", kc.sink, "n9")
	n.up = kc.rig.link(kc.tap, "tap", "map", n.in, id)
	kc.nodes[id] = n
	return n
}

// attempts returns the default number of attempts if the test allows dead letters, and otherwise so many that no record
// runs out of them.
func (kc *keyedCluster) attempts() int {
	if kc.dead != nil {
		return stream.AttemptsDefault
	}
	return 100
}

// kill crashes a node, like kill -9.
func (n *keyedNode) kill() {
	n.up.sever() // first, so that no further frame from the node arrives
	n.down.sever()
	n.cancel()
}

func keysOf(body []byte) map[string]bool {
	keys := make(map[string]bool)
	for line := range strings.SplitSeq(string(body), "\n") {
		key, _, _ := strings.Cut(line, " ")
		keys[key] = true
	}
	return keys
}

// keyOrderSink is a sink that checks that each line arrives once, and that the lines of each key arrive in order.
type keyOrderSink struct {
	memorySink
	mu         sync.Mutex
	count      map[string]int // number of lines, by key
	violations []string
}

func (o *keyOrderSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range rs {
		for line := range strings.SplitSeq(string(r.Body), "\n") {
			var key string
			var n int
			fmt.Sscan(line, &key, &n)
			if o.count[key]++; n != o.count[key] {
				o.violations = append(o.violations, fmt.Sprintf("%s %d comes as number %d", key, n, o.count[key]))
			}
		}
	}
	return nil
}

// keyedLineReader is a Reader of blocks of lines. The line "k7 3" is the third one with the key k7.
type keyedLineReader struct {
	numberedReader
	rand  *rand.Rand
	keys  int
	count map[string]int
	pause time.Duration
}

func (r *keyedLineReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	if r.count == nil {
		r.count = make(map[string]int)
	}
	time.Sleep(r.pause)
	var lines []string
	for range 1 + r.rand.IntN(6) {
		key := fmt.Sprintf("k%d", r.rand.IntN(r.keys))
		r.count[key]++
		lines = append(lines, fmt.Sprint(key, " ", r.count[key]))
	}
	r.at++
	return stream.Out{Body: []byte(strings.Join(lines, "\n"))}, nil, nil
}

// check waits for the source, and compares the lines at the sink with those that were read.
func (kc *keyedCluster) check(done chan error, r *keyedLineReader) {
	kc.t.Helper()
	select {
	case err := <-done:
		if err != nil {
			kc.t.Fatal(err)
		}
	case reason := <-kc.rig.failed:
		kc.t.Fatal(reason)
	case <-time.After(time.Hour):
		kc.t.Fatalf("it hangs: %+v", kc.tap.Stats())
	}
	kc.out.mu.Lock()
	defer kc.out.mu.Unlock()
	if !maps.Equal(kc.out.count, r.count) {
		kc.t.Errorf("not all lines came: %v, %v", kc.out.count, r.count)
	}
	if held := kc.budget.Held(); held != 0 {
		time.Sleep(time.Second)
		if held = kc.budget.Held(); held != 0 {
			kc.t.Errorf("%d bytes are still held", held)
		}
	}
}

// The order of each key is preserved while handlers reject records, links break, and nodes crash, join and leave.
func TestOrderOfKeys(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seedCount(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if wrong := checkKeyOrder(t, seed, nil); len(wrong) > 0 {
					t.Errorf("%d lines out of order: %q", len(wrong), wrong[:min(3, len(wrong))])
				}
			})
		})
	}
}

// The check of TestOrderOfKeys detects a sender that gives a slot to its new owner while the previous owner still has
// records of it.
func TestSlotOpenedEarlyIsFound(t *testing.T) {
	hooks := &datapath.Hooks{Watch: func(datapath.Event) {}, Reached: func(string) {}, Bug: datapath.BugSlotEarly}
	found := 0
	for seed := uint64(0); seed < 10 && found == 0; seed++ {
		synctest.Test(t, func(t *testing.T) { found += len(checkKeyOrder(t, seed, hooks)) })
	}
	if found == 0 {
		t.Error("no line came out of order")
	}
}

func checkKeyOrder(t *testing.T, seed uint64, hooks *datapath.Hooks) (violations []string) {
	var mu sync.Mutex
	dice := rand.New(rand.NewPCG(seed, 1))
	roll := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return dice.IntN(n)
	}
	kc := newKeyedCluster(t, hooks, func(topology.NodeID, stream.Record) error {
		time.Sleep(time.Duration(roll(4)) * time.Millisecond)
		switch roll(50) {
		case 0:
			return errors.New("refused")
		case 1:
			return stream.Retry(0, errors.New("later"))
		}
		return nil
	})
	ids := []topology.NodeID{"n1", "n2", "n3"}
	for _, id := range ids {
		kc.start(id)
	}
	kc.assignSlots(ids...)
	reader := &keyedLineReader{numberedReader: numberedReader{n: 3000}, rand: rand.New(rand.NewPCG(seed, 2)), keys: 30, pause: time.Millisecond}
	_, done := kc.rig.source(kc.tap, kc.budget, reader)
	for range 12 {
		time.Sleep(time.Duration(roll(300)) * time.Millisecond)
		id := ids[roll(len(ids))]
		n := kc.nodes[id]
		others := slices.DeleteFunc(slices.Clone(ids), func(other topology.NodeID) bool { return other == id })
		switch roll(3) {
		case 0: // the node's link breaks
			n.up.sever()
			<-n.up.drained
			n.up = kc.rig.link(kc.tap, "tap", "map", n.in, id)
		case 1: // the node crashes, the roster learns of it later, and it comes back
			n.kill()
			time.Sleep(time.Duration(roll(200)) * time.Millisecond)
			kc.assignSlots(others...)
			time.Sleep(time.Duration(roll(200)) * time.Millisecond)
			kc.start(id)
			kc.assignSlots(ids...)
		case 2: // the node leaves gracefully, and comes back
			kc.assignSlots(others...)
			close(n.up.drain)
			if err := <-n.up.drained; !errors.Is(err, send.ErrDrained) {
				t.Errorf("%s did not drain: %v", id, err)
			}
			n.kill()
			kc.start(id)
			kc.assignSlots(ids...)
		}
	}
	kc.check(done, reader)
	kc.rig.stop()
	return kc.out.violations
}

// A key whose records never finish blocks other keys only once its queue has reached the limit. Until then its node
// continues with the others.
func TestSlowKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var handled atomic.Int64
		kc := newKeyedCluster(t, nil, func(_ topology.NodeID, r stream.Record) error {
			if keysOf(r.Body)["k0"] {
				<-release
			}
			handled.Add(1)
			return nil
		})
		kc.start("n1")
		kc.assignSlots("n1")
		reader := &keyedLineReader{numberedReader: numberedReader{n: 20_000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 2000}
		_, done := kc.rig.source(kc.tap, kc.budget, reader)
		time.Sleep(time.Minute)
		if n := handled.Load(); n < 2000 {
			t.Errorf("%d records of other keys were handled", n)
		}
		kc.start("n2") // slots can move regardless of what is queued
		kc.assignSlots("n1", "n2")
		time.Sleep(time.Minute)
		kc.nodes["n1"].in.mu.Lock()
		for _, link := range kc.nodes["n1"].in.links {
			if link.slotQueueBytes > maxSlotQueueBytesPerLink+wire.BatchBytes {
				t.Errorf("%d bytes wait for their slots", link.slotQueueBytes)
			}
		}
		kc.nodes["n1"].in.mu.Unlock()
		close(release)
		kc.check(done, reader)
		kc.rig.stop()
	})
}

// While a node is absent for a long time, the records of its slots are queued, and the tap stops when the queues are
// full.
func TestOwnerAway(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		kc := newKeyedCluster(t, nil, func(topology.NodeID, stream.Record) error { return nil })
		kc.budget.Memory.Limit = 1 << 20
		kc.start("n1")
		kc.start("n2").kill()
		kc.assignSlots("n1", "n2")
		reader := &keyedLineReader{numberedReader: numberedReader{n: 50_000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 100}
		_, done := kc.rig.source(kc.tap, kc.budget, reader)
		time.Sleep(time.Minute)
		if held := kc.budget.Held(); held > kc.budget.Max()+wire.BatchBytes {
			t.Errorf("%d bytes are held of %d", held, kc.budget.Max())
		}
		if st := kc.tap.Stats()[0]; st.Inflight > maxQueuedRecords || st.Inflight < 1000 {
			t.Errorf("%d records wait", st.Inflight)
		}
		kc.assignSlots("n1")
		kc.check(done, reader)
		kc.rig.stop()
	})
}

// A record that crashes every node that handles it becomes a dead letter. The other records of its slot arrive in
// order.
func TestPoisonRecordOfKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kc *keyedCluster
		var letters deadLetterStore
		deaths := 0
		kill := make(chan topology.NodeID)
		kc = newKeyedCluster(t, nil, func(id topology.NodeID, r stream.Record) error {
			time.Sleep(time.Millisecond)
			if strings.Contains(string(r.Body), "k3 50") {
				// Crash between two of the instants at which handlers finish. At such an instant, the scheduler would decide
				// whether their acks still leave, and each lost one can cost a further crash.
				time.Sleep(time.Millisecond / 2)
				kill <- id
				time.Sleep(time.Second)
				return errors.New("dead")
			}
			return nil
		})
		kc.dead = letters.Dead
		kc.start("n1")
		kc.start("n2")
		kc.assignSlots("n1", "n2")
		reader := &keyedLineReader{numberedReader: numberedReader{n: 2000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 20}
		_, done := kc.rig.source(kc.tap, kc.budget, reader)
		for end := false; !end; {
			select {
			case id := <-kill:
				deaths++
				kc.nodes[id].kill()
				time.Sleep(100 * time.Millisecond)
				kc.start(id)
			case err := <-done:
				if err != nil {
					t.Fatal(err)
				}
				end = true
			case <-time.After(10 * time.Minute):
				t.Fatalf("it hangs after %d deaths: %+v", deaths, kc.tap.Stats())
			}
		}
		if n := len(letters.all()); n != 1 || deaths > stream.AttemptsDefault+2 {
			t.Errorf("%d dead letters after %d deaths", n, deaths)
		}
		kc.rig.stop()
	})
}

// The ack of a dead letter is lost, and the record is redelivered. It stays a dead letter, although the handler would
// now accept it.
func TestRedeliveredDeadLetterOfKeyStaysDead(t *testing.T) {
	for _, failure := range []error{errors.New("not now"), stream.Poison(errors.New("not now"))} {
		synctest.Test(t, func(t *testing.T) {
			var mended atomic.Bool
			g := deadLetterStore{gate: make(chan struct{})}
			kc := newKeyedCluster(t, nil, func(_ topology.NodeID, r stream.Record) error {
				if r.ID.Seq == 3 && !mended.Load() {
					return failure
				}
				return nil
			})
			kc.dead = g.Dead
			n := kc.start("n1")
			kc.assignSlots("n1")
			_, done := kc.rig.source(kc.tap, kc.budget, &numberedReader{n: 10})
			time.Sleep(time.Minute)
			n.up.sever()
			mended.Store(true)
			close(g.gate)
			synctest.Wait()
			kc.rig.link(kc.tap, "tap", "map", n.in, "n1")
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if kc.out.count["record"] != 9 || slices.ContainsFunc(g.all(), func(l string) bool { return !strings.HasSuffix(l, ": not now") }) {
				t.Errorf("the sink has %v, and the letters are %q; want all but record 3 in the sink", kc.out.count, g.all())
			}
			kc.rig.stop()
		})
	}
}
