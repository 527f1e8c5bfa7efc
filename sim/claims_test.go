package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// pool is partitions of numbers, which several taps read, one number a millisecond.
type pool struct {
	partitions []string
	each       int // numbers in a partition
	shared     bool
	once       bool // a number cannot be read again
	reset      bool // the input was replaced: no position is valid

	mu     sync.Mutex
	read   map[string]int // by tap
	opened []uint64       // where each reading began
}

// onePartition returns a pool with one partition.
func onePartition(n int) *pool { return &pool{partitions: []string{"x"}, each: n} }

// tap returns the tap of a node.
func (p *pool) tap(name string) node.Role {
	return node.Role{Name: "tap", Tap: &poolTap{p, name}}
}

func (p *pool) readBy(name string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.read[name]
}

type poolTap struct {
	*pool
	name string
}

func (t *poolTap) Shared() bool     { return t.shared }
func (t *poolTap) Replayable() bool { return !t.once }

func (t *poolTap) Partitions(context.Context) ([]string, error) { return t.partitions, nil }

func (t *poolTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &poolReader{poolTap: t}
	for i, p := range t.partitions {
		if p == partition {
			r.first = i * t.each
		}
	}
	if len(at) > 0 {
		if t.reset {
			return nil, fmt.Errorf("the pool was emptied: %w", stream.ErrReset)
		}
		r.next = int(binary.BigEndian.Uint64(at))
	}
	t.opened = append(t.opened, uint64(r.next))
	return r, nil
}

type poolReader struct {
	*poolTap
	first, next int
}

func (r *poolReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.next == r.each {
		return stream.Out{}, nil, io.EOF
	}
	if r.next%10 == 0 {
		if err := pause(ctx, 10*time.Millisecond); err != nil {
			return stream.Out{}, nil, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.read == nil {
		r.read = make(map[string]int)
	}
	r.read[r.name]++
	r.next++
	return stream.Out{Body: fmt.Append(nil, r.first+r.next-1)}, binary.BigEndian.AppendUint64(nil, uint64(r.next)), nil
}

func (r *poolReader) Done(stream.Position, error) {}
func (r *poolReader) Close() error                { return nil }

// readers returns how many unfinished partitions each node reads.
func readers(st api.Status) map[string]int {
	by := make(map[string]int)
	if len(st.Pipelines) == 0 {
		return by
	}
	for _, tap := range st.Pipelines[0].Taps {
		if !tap.Done {
			by[tap.Node]++
		}
	}
	return by
}

// checkpointed is how long the log may take to have a tap's position. It gets one a second.
const checkpointed = 2 * time.Second

// A tap whose node was killed reads on from its checkpoint, in the same generation. Records that were not acked come again,
// and the sink drops those that it has.
func TestKilledTapReadsOn(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = t.TempDir()
		const n = 15_000
		sink, numbers := newArrivals(), &pool{partitions: []string{"x", "y"}, each: n}
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		for kills := range 4 {
			l.start("t1", numbers.tap("t1"))
			l.until("n1", "more records", func(api.Status) bool { return sink.by("a") > 5500*(kills+1) })
			if kills < 3 {
				l.kill("t1")
			}
		}
		l.until("n1", "finished", finished)
		sink.check(t, 2*n, false)
		t.Logf("opened at %v", numbers.opened)
		if again, most := numbers.readBy("t1")-2*n, 3*2*200; again < 0 || again > most { // a1 has a newer position than the log
			t.Errorf("%d records were read again, want some and at most %d; opened at %v", again, most, numbers.opened)
		}
		if len(numbers.opened) != 8 {
			t.Errorf("opened at %v, want 8 times", numbers.opened)
		}
		time.Sleep(checkpointed)
		l.kill("t1")
		l.start("t1", numbers.tap("t1"))
		time.Sleep(5 * time.Second)
		if len(numbers.opened) != 8 {
			t.Errorf("finished partitions are read again: opened at %v", numbers.opened)
		}
	})
}

// Each node of a tap reads partitions that only it sees. The run ends when all have finished.
func TestTapsWithOwnPartitions(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = t.TempDir()
		sink := newArrivals()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(1000).tap("t1"))
		l.start("t2", onePartition(3000).tap("t2"))
		l.until("n1", "the end of the first tap", func(st api.Status) bool { return sink.by("a") > 2000 && len(readers(st)) == 1 })
		l.kill("t2")
		st := l.until("n1", "the reason why the pipeline waits", func(st api.Status) bool { return st.Pipelines[0].Reason != "" })
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "t2") {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
		l.start("t2", onePartition(3000).tap("t2"))
		l.until("n1", "finished", finished)
		if n := sink.by("a"); n != 4000 {
			t.Errorf("%d records came, want 1000 and 3000", n)
		}
	})
}

// A replaced input is read from its start, in a new generation. So a sink does not drop its records as duplicates.
func TestReplacedInputIsANewGeneration(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, bug := range []stream.Bug{"", runner.BugEpochGen} {
		t.Run(string(bug), func(t *testing.T) {
			inLab(t, "tap -> a -> sink", func(l *lab) {
				l.disks, l.bug = t.TempDir(), bug
				const n = 5000
				sink, numbers := newArrivals(), onePartition(n)
				l.start("n1")
				l.start("s1", node.Role{Name: "sink", Sink: sink})
				l.start("a1", node.Role{Name: "a", Handler: via("a")})
				l.start("t1", numbers.tap("t1"))
				l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 2500 })
				l.kill("t1")
				numbers.reset = true
				time.Sleep(time.Second) // records in flight arrive
				before := sink.by("a")
				l.start("t1", numbers.tap("t1"))
				l.until("n1", "finished", finished)
				if came := sink.by("a") - before; (came == n) != (bug == "") {
					t.Errorf("of the %d records of the new input %d arrived, bug %q", n, came, bug)
				}
			})
		})
	}
}

// The counts of a run do not fall when a node starts again.
func TestCountsOutliveANode(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		numbers := onePartition(5000)
		l.disks = t.TempDir()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: newArrivals()})
		l.start("t1", numbers.tap("t1"))
		read, written := uint64(0), uint64(0)
		grown := func(by uint64) func(api.Status) bool {
			enough := read + by
			return func(st api.Status) bool {
				if len(st.Pipelines) == 0 {
					return false
				}
				p := st.Pipelines[0]
				if p.RecordsIn < read || p.RecordsOut < written {
					t.Errorf("%d read and %d written, after %d and %d", p.RecordsIn, p.RecordsOut, read, written)
				}
				read, written = p.RecordsIn, p.RecordsOut
				return min(read, written) >= enough
			}
		}
		for _, id := range []string{"t1", "s1"} {
			l.until("n1", "a thousand records", grown(1000))
			l.kill(id)
			if id == "t1" {
				l.restart(id, numbers.tap(id))
			} else {
				l.restart(id, node.Role{Name: "sink", Sink: newArrivals()})
			}
		}
		l.until("n1", "a thousand records", grown(1000))
	})
}

// silent is a sink that remembers over a restart which records it has. While hangs is set it acks none, so that no
// checkpoint covers them.
type silent struct {
	*arrivals
	hangs bool

	kept map[uint64][]byte // stream.Seen by source
}

func (s *silent) Load(_ context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kept[source], nil
}

func (s *silent) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.arrivals.Write(ctx, rs, seen); err != nil {
		return err
	}
	s.mu.Lock()
	if seen.Whole {
		s.kept[seen.Source] = nil
	}
	s.kept[seen.Source] = append(s.kept[seen.Source], seen.Bytes...)
	hangs := s.hangs
	s.mu.Unlock()
	if hangs {
		<-ctx.Done()
	}
	return nil
}

// All nodes die before the first checkpoint, and the sink has records on its disk. If the input is the same, none of them
// arrives again. If the input was replaced, all records of the new one arrive.
func TestInputReplacedBeforeTheFirstCheckpoint(t *testing.T) {
	tier.Slow(t)
	for _, replaced := range []bool{false, true} {
		t.Run(fmt.Sprint("replaced ", replaced), func(t *testing.T) {
			inLab(t, "tap -> a -> sink", func(l *lab) {
				l.disks = t.TempDir()
				const n = 500
				sink, numbers := &silent{newArrivals(), true, make(map[uint64][]byte)}, onePartition(n)
				start := func() {
					l.start("s1", node.Role{Name: "sink", Sink: sink})
					l.start("a1", node.Role{Name: "a", Handler: via("a")})
					l.start("t1", numbers.tap("t1"))
				}
				l.start("n1")
				start()
				l.until("n1", "a record", func(api.Status) bool { return sink.by("a") > 0 })
				for _, id := range []string{"t1", "a1", "s1"} {
					l.kill(id)
				}
				before := sink.by("a")
				sink.mu.Lock()
				sink.hangs, numbers.reset = false, replaced
				sink.mu.Unlock()
				start()
				l.until("n1", "finished", finished)
				want := n - before
				if replaced {
					want = n
				}
				if came := sink.by("a") - before; came != want {
					t.Errorf("%d records arrived after %d, want %d; opened at %v", came, before, want, numbers.opened)
				}
			})
		})
	}
}

// A tap that can read nothing again begins at its start when its node starts again. It has no claim.
func TestTapThatIsNotReplayable(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = t.TempDir()
		sink, numbers := newArrivals(), &pool{partitions: []string{"x"}, each: 2000, once: true}
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", numbers.tap("t1"))
		l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 1500 })
		l.kill("t1")
		l.start("t1", numbers.tap("t1"))
		st := l.until("n1", "finished", finished)
		sink.check(t, 2000, true)
		if at := numbers.opened; len(at) != 2 || at[1] != 0 || st.Pipelines[0].Taps[0].Claim != 0 {
			t.Errorf("opened at %v, status %+v", at, st.Pipelines[0].Taps)
		}
	})
}

// Shared partitions are spread over the nodes of the role. When a node leaves, others read its partitions at once. When it
// dies, they do so after the takeover time.
func TestSharedTap(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.shared(0)
		const n = 30_000
		sink, numbers := newArrivals(), &pool{partitions: []string{"w", "x", "y", "z"}, each: n, shared: true}
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", numbers.tap("t1"))
		l.until("n1", "one node with all partitions", func(st api.Status) bool { return readers(st)["t1"] == 4 && sink.by("a") > 0 })
		l.start("t2", numbers.tap("t2"))
		l.until("n1", "the second node with half of them", func(st api.Status) bool { return readers(st)["t1"] == 2 && readers(st)["t2"] == 2 })
		l.until("n1", "records of the second node", func(api.Status) bool { return numbers.readBy("t2") > 1000 })

		left := time.Now()
		l.nodes["t1"].stop(nil) // it drains
		l.until("n1", "the second node with all partitions", func(st api.Status) bool { return readers(st)["t2"] == 4 })
		if took := time.Since(left); took > 3*time.Second {
			t.Errorf("others got the partitions of a node that left after %v", took)
		}
		<-l.nodes["t1"].done
		delete(l.nodes, "t1")

		l.start("t3", numbers.tap("t3"))
		l.until("n1", "the third node with half of them", func(st api.Status) bool { return readers(st)["t3"] == 2 })
		l.until("n1", "records of the third node", func(api.Status) bool { return numbers.readBy("t3") > 1000 })
		died := time.Now()
		l.kill("t3")
		l.until("n1", "the second node with all partitions again", func(st api.Status) bool { return readers(st)["t2"] == 4 })
		if took := time.Since(died); took < 10*time.Second || took > 16*time.Second {
			t.Errorf("others got the partitions of a node that died after %v, want 10 s and the time to notice the death", took)
		}
		l.until("n1", "finished", finished)
		sink.check(t, 4*n, false)
	})
}

// partial is a tap whose node sees only some partitions of the pool.
type partial struct {
	*poolTap
	sees []string
}

func (t partial) Partitions(context.Context) ([]string, error) { return t.sees, nil }
func (t partial) Keep(known []string) []string                 { return known }

// Nodes of a shared tap see different partitions. Those that the first node named are read.
func TestFirstNodeNamesThePartitions(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.shared(0)
		const n = 2000
		sink, numbers := newArrivals(), &pool{partitions: []string{"w", "x", "y", "z"}, each: n, shared: true}
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", node.Role{Name: "tap", Tap: partial{&poolTap{numbers, "t1"}, []string{"w", "x"}}})
		l.start("t2", node.Role{Name: "tap", Tap: partial{&poolTap{numbers, "t2"}, []string{"y", "z"}}})
		st := l.until("n1", "finished", finished)
		sink.check(t, 2*n, false)
		if taps := st.Pipelines[0].Taps; len(taps) != 2 {
			t.Errorf("partitions %+v, want two", taps)
		}
	})
}

// Without a leader a node stops reading a partition as soon as another node may read it. It reads on if none may.
func TestReadingWithoutALeader(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, tt := range []struct {
		name   string
		taps   []string
		never  bool
		pauses bool
	}{
		{"two nodes", []string{"t1", "t2"}, false, true},
		{"one node", []string{"t1"}, false, false},
		{"takeover: never", []string{"t1", "t2"}, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inLab(t, "tap -> a -> sink", func(l *lab) {
				l.shared(0)
				if tt.never {
					l.shared(topology.TakeoverNever)
				}
				sink, numbers := newArrivals(), &pool{partitions: []string{"x", "y"}, each: 100_000, shared: true}
				for _, voter := range []string{"n1", "n2", "n3"} {
					l.start(voter)
				}
				l.until("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
				l.start("s1", node.Role{Name: "sink", Sink: sink})
				l.start("a1", node.Role{Name: "a", Handler: via("a")})
				for _, tap := range tt.taps {
					l.start(tap, numbers.tap(tap))
				}
				l.until("n1", "records", func(st api.Status) bool {
					return readers(st)["t1"] == 2/len(tt.taps) && numbers.readBy("t1") > 1000
				})
				l.kill("n2")
				l.kill("n3")
				read := func() int { return numbers.readBy("t1") }
				time.Sleep(5 * time.Second)
				at5 := read()
				time.Sleep(3 * time.Second)
				at8 := read()
				time.Sleep(10 * time.Second)
				at18 := read()
				if at8 == at5 {
					t.Error("it read nothing from 5 s to 8 s after the quorum was lost")
				}
				if pauses := at18 == at8; pauses != tt.pauses {
					t.Errorf("read %d records 8 s after the quorum was lost, %d after 18 s", at8, at18)
				}
			})
		})
	}
}
