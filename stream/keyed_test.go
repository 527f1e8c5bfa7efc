package stream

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
	"weir/stream/wire"
	"weir/topology"
)

// shards is a pipeline tap -> map -> sink whose edges have a key. Several nodes serve map, and some come, go, die or lose their link.
type shards struct {
	t      *testing.T
	r      *rig
	budget *Budget
	tap    *Outlet
	sink   *Inlet
	out    *ordered
	handle func(node topology.NodeID, r Record) error
	hooks  *Hooks
	dead   func(context.Context, Letter) error

	nodes map[topology.NodeID]*shard
}

// shard is a node of map.
type shard struct {
	id   topology.NodeID
	in   *Inlet
	up   *liveLink
	down *liveLink
	die  context.CancelFunc
}

var byFirst = topology.Key{Kind: topology.KeyField, Field: 1}

func newShards(t *testing.T, hooks *Hooks, handle func(topology.NodeID, Record) error) *shards {
	s := &shards{t: t, r: newRig(t), budget: NewBudget(0), out: &ordered{count: make(map[string]int)}, handle: handle,
		hooks: hooks, nodes: make(map[topology.NodeID]*shard)}
	s.tap = s.keyed("tap", "map")
	s.sink, _ = s.r.sink("sink", s.out)
	return s
}

// keyed makes the outlet of a role with one keyed edge, which no node owns yet.
func (s *shards) keyed(role, to string) *Outlet {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: role, Budget: s.budget, Hooks: s.hooks,
		Fail: func(reason string, exit int) { s.r.failed <- reason }})
	edge := topology.Edge{From: role, To: to}
	o.Route(map[topology.Edge]topology.Route{edge: {Key: byFirst, Owners: new(topology.Owners)}})
	o.Revise([]topology.Edge{edge}, "")
	return o
}

// own gives the slots of map to these nodes.
func (s *shards) own(ids ...topology.NodeID) { s.tap.Route(routeTo("tap", "map", ids...)) }

func routeTo(from, to string, ids ...topology.NodeID) map[topology.Edge]topology.Route {
	var roster []topology.Node
	for _, id := range ids {
		roster = append(roster, topology.Node{ID: id, Roles: []string{to}})
	}
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: to}}}
	return map[topology.Edge]topology.Route{{From: from, To: to}: {Key: byFirst, Owners: p.OwnersOf(to, roster)}}
}

// start runs a node.
func (s *shards) start(id topology.NodeID) *shard {
	ctx, die := context.WithCancel(s.r.ctx)
	mid := s.keyed("map", "sink")
	mid.Route(routeTo("map", "sink", "n9"))
	n := &shard{id: id, die: die}
	var mu sync.Mutex
	busy := make(map[string]bool)
	n.in = NewInlet(InletConfig{Role: "map", Outlet: mid, Budget: s.budget, Capacity: 8, Attempts: s.attempts(), Dead: s.dead, Log: slog.New(slog.DiscardHandler),
		Handler: Each(func(ctx context.Context, r Record, e Emitter) error {
			keys := keysOf(r.Body)
			mu.Lock()
			for key := range keys {
				if busy[key] {
					s.t.Errorf("%s handles two records of key %s at once", id, key)
				}
				busy[key] = true
			}
			mu.Unlock()
			err := s.handle(id, r)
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
	s.r.group.Go(func() {
		_ = n.in.Run(ctx)
		mid.Close()
	})
	n.down = s.r.linkFrom(id, mid, "map", "sink", s.sink, "n9")
	n.up = s.r.link(s.tap, "tap", "map", n.in, id)
	s.nodes[id] = n
	return n
}

// attempts is the default where records may become dead letters, else so many that none is given up.
func (s *shards) attempts() int {
	if s.dead != nil {
		return AttemptsDefault
	}
	return 100
}

// kill ends a node as kill -9 does.
func (n *shard) kill() {
	n.up.cut() // first: nothing that it says is heard any more
	n.down.cut()
	n.die()
}

func keysOf(body []byte) map[string]bool {
	keys := make(map[string]bool)
	for line := range strings.SplitSeq(string(body), "\n") {
		key, _, _ := strings.Cut(line, " ")
		keys[key] = true
	}
	return keys
}

// ordered is a sink that checks that each line comes once, and those of a key in their order.
type ordered struct {
	memory
	mu    sync.Mutex
	count map[string]int // lines of each key
	wrong []string
}

func (o *ordered) Write(_ context.Context, rs []Record, _ Seen) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range rs {
		for line := range strings.SplitSeq(string(r.Body), "\n") {
			var key string
			var n int
			fmt.Sscan(line, &key, &n)
			if o.count[key]++; n != o.count[key] {
				o.wrong = append(o.wrong, fmt.Sprintf("%s %d comes as number %d", key, n, o.count[key]))
			}
		}
	}
	return nil
}

// keyedLines is a Reader of blocks of lines, "k7 3" is the third one of key k7.
type keyedLines struct {
	numbers
	rand  *rand.Rand
	keys  int
	count map[string]int
	pause time.Duration
}

func (r *keyedLines) Next(context.Context) (Out, Position, error) {
	if r.at == r.n {
		return Out{}, nil, io.EOF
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
	return Out{Body: []byte(strings.Join(lines, "\n"))}, nil, nil
}

// check waits for the source and compares what came with what was read.
func (s *shards) check(done chan error, r *keyedLines) {
	s.t.Helper()
	select {
	case err := <-done:
		if err != nil {
			s.t.Fatal(err)
		}
	case reason := <-s.r.failed:
		s.t.Fatal(reason)
	case <-time.After(time.Hour):
		s.t.Fatalf("it hangs: %+v", s.tap.Stats())
	}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	if !maps.Equal(s.out.count, r.count) {
		s.t.Errorf("not all lines came: %v, %v", s.out.count, r.count)
	}
	if held := s.budget.Held(); held != 0 {
		time.Sleep(time.Second)
		if held = s.budget.Held(); held != 0 {
			s.t.Errorf("%d bytes are still held", held)
		}
	}
}

// The order of each key stays while handlers refuse records, links break, and nodes die, come and go.
func TestOrderOfKeys(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seeds(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if wrong := orderOfKeys(t, seed, nil); len(wrong) > 0 {
					t.Errorf("%d lines out of order: %q", len(wrong), wrong[:min(3, len(wrong))])
				}
			})
		})
	}
}

// The test above finds a sender that gives a slot to its new owner while the last one still has records of it.
func TestSlotOpenedEarlyIsFound(t *testing.T) {
	hooks := &Hooks{Watch: func(Event) {}, Reached: func(string) {}, Bug: BugSlotEarly}
	found := 0
	for seed := uint64(0); seed < 10 && found == 0; seed++ {
		synctest.Test(t, func(t *testing.T) { found += len(orderOfKeys(t, seed, hooks)) })
	}
	if found == 0 {
		t.Error("no line came out of order")
	}
}

func orderOfKeys(t *testing.T, seed uint64, hooks *Hooks) (wrong []string) {
	var mu sync.Mutex
	dice := rand.New(rand.NewPCG(seed, 1))
	roll := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return dice.IntN(n)
	}
	s := newShards(t, hooks, func(topology.NodeID, Record) error {
		time.Sleep(time.Duration(roll(4)) * time.Millisecond)
		switch roll(50) {
		case 0:
			return errors.New("refused")
		case 1:
			return Retry(0, errors.New("later"))
		}
		return nil
	})
	ids := []topology.NodeID{"n1", "n2", "n3"}
	for _, id := range ids {
		s.start(id)
	}
	s.own(ids...)
	reader := &keyedLines{numbers: numbers{n: 3000}, rand: rand.New(rand.NewPCG(seed, 2)), keys: 30, pause: time.Millisecond}
	_, done := s.r.source(s.tap, s.budget, reader)
	for range 12 {
		time.Sleep(time.Duration(roll(300)) * time.Millisecond)
		id := ids[roll(len(ids))]
		n := s.nodes[id]
		others := slices.DeleteFunc(slices.Clone(ids), func(other topology.NodeID) bool { return other == id })
		switch roll(3) {
		case 0: // its link breaks
			n.up.cut()
			<-n.up.drained
			n.up = s.r.link(s.tap, "tap", "map", n.in, id)
		case 1: // it dies; the roster knows later, and it comes back
			n.kill()
			time.Sleep(time.Duration(roll(200)) * time.Millisecond)
			s.own(others...)
			time.Sleep(time.Duration(roll(200)) * time.Millisecond)
			s.start(id)
			s.own(ids...)
		case 2: // it leaves in good order, and comes back
			s.own(others...)
			close(n.up.drain)
			if err := <-n.up.drained; !errors.Is(err, ErrDrained) {
				t.Errorf("%s did not drain: %v", id, err)
			}
			n.kill()
			s.start(id)
			s.own(ids...)
		}
	}
	s.check(done, reader)
	s.r.stop()
	return s.out.wrong
}

// A key whose records take for ever holds up others only when as much of it waits as may. Its node goes on with the others.
func TestSlowKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var handled atomic.Int64
		s := newShards(t, nil, func(_ topology.NodeID, r Record) error {
			if keysOf(r.Body)["k0"] {
				<-release
			}
			handled.Add(1)
			return nil
		})
		s.start("n1")
		s.own("n1")
		reader := &keyedLines{numbers: numbers{n: 20_000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 2000}
		_, done := s.r.source(s.tap, s.budget, reader)
		time.Sleep(time.Minute)
		if n := handled.Load(); n < 2000 {
			t.Errorf("%d records of other keys were handled", n)
		}
		s.start("n2") // whatever waits, slots may move
		s.own("n1", "n2")
		time.Sleep(time.Minute)
		s.nodes["n1"].in.mu.Lock()
		for _, link := range s.nodes["n1"].in.links {
			if link.inLines > linkWaitsMax+wire.BatchBytes {
				t.Errorf("%d bytes wait for their slots", link.inLines)
			}
		}
		s.nodes["n1"].in.mu.Unlock()
		close(release)
		s.check(done, reader)
		s.r.stop()
	})
}

// While a node is away for long, the records of its slots wait, and the tap stops when as many wait as may.
func TestOwnerAway(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := newShards(t, nil, func(topology.NodeID, Record) error { return nil })
		s.budget.max = 1 << 20
		s.start("n1")
		s.start("n2").kill()
		s.own("n1", "n2")
		reader := &keyedLines{numbers: numbers{n: 50_000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 100}
		_, done := s.r.source(s.tap, s.budget, reader)
		time.Sleep(time.Minute)
		if held := s.budget.Held(); held > s.budget.max+wire.BatchBytes {
			t.Errorf("%d bytes are held of %d", held, s.budget.max)
		}
		if st := s.tap.Stats()[0]; st.Inflight > queuedRecordsMax || st.Inflight < 1000 {
			t.Errorf("%d records wait", st.Inflight)
		}
		s.own("n1")
		s.check(done, reader)
		s.r.stop()
	})
}

// A record that ends each node that handles it becomes a dead letter; the others of its slot come, in their order.
func TestKillerOfAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *shards
		var letters graves
		deaths := 0
		kill := make(chan topology.NodeID)
		s = newShards(t, nil, func(id topology.NodeID, r Record) error {
			time.Sleep(time.Millisecond)
			if strings.Contains(string(r.Body), "k3 50") {
				kill <- id
				time.Sleep(time.Second)
				return errors.New("dead")
			}
			return nil
		})
		s.dead = letters.Dead
		s.start("n1")
		s.start("n2")
		s.own("n1", "n2")
		reader := &keyedLines{numbers: numbers{n: 2000}, rand: rand.New(rand.NewPCG(1, 2)), keys: 20}
		_, done := s.r.source(s.tap, s.budget, reader)
		for end := false; !end; {
			select {
			case id := <-kill:
				deaths++
				s.nodes[id].kill()
				time.Sleep(100 * time.Millisecond)
				s.start(id)
			case err := <-done:
				if err != nil {
					t.Fatal(err)
				}
				end = true
			case <-time.After(10 * time.Minute):
				t.Fatalf("it hangs after %d deaths: %+v", deaths, s.tap.Stats())
			}
		}
		if n := len(letters.all()); n != 1 || deaths > AttemptsDefault+2 {
			t.Errorf("%d dead letters after %d deaths", n, deaths)
		}
		s.r.stop()
	})
}

// An emitter gives up the lock while it cuts a large record, so the edge may change meanwhile. If the edge is still open, it must get the
// record: the outlet does not come back to it when another edge has taken its copy.
func TestKeyChangesDuringCut(t *testing.T) {
	edge := topology.Edge{From: "a", To: "b"}
	keyedBy := func(kind topology.KeyKind) topology.Route {
		return topology.Route{Key: topology.Key{Kind: kind}, Owners: new(topology.Owners)}
	}
	for name, route := range map[string]topology.Route{"another key": keyedBy(topology.KeyRecord), "no key": {}} {
		o := NewOutlet(OutletConfig{Budget: NewBudget(0)})
		revise := func(route topology.Route) {
			o.Route(map[topology.Edge]topology.Route{edge: route})
			o.Revise([]topology.Edge{edge}, topology.SendCopy)
		}
		revise(keyedBy(topology.KeyLine))
		e := o.edge(edge)
		before := e.kind
		revise(route)
		s := &Sender{o: o, e: e, peer: "n", limit: 1}
		e.senders = append(e.senders, s)

		o.mu.Lock()
		sent, err := before.emitRecord(t.Context(), wire.Record{Attempt: 1, Body: make([]byte, 2*lockedCutMax)}, parent{t: new(tree)})
		o.mu.Unlock()
		if !sent || err != nil || e.held() != 1 {
			t.Errorf("%s: sent %t, error %v, and the edge has %d records; want it to have the record", name, sent, err, e.held())
		}
	}
}

// The ack of a dead letter is lost, and the record comes again. It stays a dead letter, although its handler would take it now.
func TestLetterOfAKeyStaysOne(t *testing.T) {
	for _, failure := range []error{errors.New("not now"), Poison(errors.New("not now"))} {
		synctest.Test(t, func(t *testing.T) {
			var mended atomic.Bool
			g := graves{gate: make(chan struct{})}
			s := newShards(t, nil, func(_ topology.NodeID, r Record) error {
				if r.ID.Seq == 3 && !mended.Load() {
					return failure
				}
				return nil
			})
			s.dead = g.Dead
			n := s.start("n1")
			s.own("n1")
			_, done := s.r.source(s.tap, s.budget, &numbers{n: 10})
			time.Sleep(time.Minute)
			n.up.cut()
			mended.Store(true)
			close(g.gate)
			synctest.Wait()
			s.r.link(s.tap, "tap", "map", n.in, "n1")
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if s.out.count["record"] != 9 || slices.ContainsFunc(g.all(), func(l string) bool { return !strings.HasSuffix(l, ": not now") }) {
				t.Errorf("the sink has %v, and the letters are %q; want all but record 3 in the sink", s.out.count, g.all())
			}
			s.r.stop()
		})
	}
}
