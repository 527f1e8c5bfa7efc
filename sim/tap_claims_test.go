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
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// numberSource is an input that several taps can read. Its partitions hold consecutive numbers, and are read at one
// number per millisecond.
type numberSource struct {
	partitions    []string
	perPartition  int // numbers in each partition
	shared        bool
	notReplayable bool // the taps cannot read a number again
	reset         bool // the input was replaced, so no stored position is valid

	mu         sync.Mutex
	readCounts map[string]int // by tap: the numbers read
	openedAt   []uint64       // the offset of each call to Open
}

// onePartition returns a numberSource with a single partition of n numbers.
func onePartition(n int) *numberSource {
	return &numberSource{partitions: []string{"x"}, perPartition: n}
}

// tap returns the tap role for the named node.
func (p *numberSource) tap(name string) node.Role {
	return node.Role{Name: "tap", Tap: &sourceTap{p, name}}
}

func (p *numberSource) readBy(name string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.readCounts[name]
}

type sourceTap struct {
	*numberSource
	name string
}

func (t *sourceTap) Shared() bool     { return t.shared }
func (t *sourceTap) Replayable() bool { return !t.notReplayable }

func (t *sourceTap) Partitions(context.Context) ([]string, error) { return t.partitions, nil }

func (t *sourceTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &sourceReader{sourceTap: t}
	for i, p := range t.partitions {
		if p == partition {
			r.first = i * t.perPartition
		}
	}
	if len(at) > 0 {
		if t.reset {
			return nil, fmt.Errorf("the pool was emptied: %w", stream.ErrReset)
		}
		r.next = int(binary.BigEndian.Uint64(at))
	}
	t.openedAt = append(t.openedAt, uint64(r.next))
	return r, nil
}

type sourceReader struct {
	*sourceTap
	first, next int
}

func (r *sourceReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.next == r.perPartition {
		return stream.Out{}, nil, io.EOF
	}
	if r.next%10 == 0 {
		if err := sleepCtx(ctx, 10*time.Millisecond); err != nil {
			return stream.Out{}, nil, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readCounts == nil {
		r.readCounts = make(map[string]int)
	}
	r.readCounts[r.name]++
	r.next++
	return stream.Out{Body: fmt.Append(nil, r.first+r.next-1)}, binary.BigEndian.AppendUint64(nil, uint64(r.next)), nil
}

func (r *sourceReader) Done(stream.Position, error) {}
func (r *sourceReader) Close() error                { return nil }

// partitionsByNode returns how many unfinished partitions each node is reading.
func partitionsByNode(st api.Status) map[string]int {
	counts := make(map[string]int)
	if len(st.Pipelines) == 0 {
		return counts
	}
	for _, tap := range st.Pipelines[0].Taps {
		if !tap.Done {
			counts[tap.Node]++
		}
	}
	return counts
}

// checkpointDelay is how long a tap's position may take to reach the Raft log. Checkpoints are written once a second.
const checkpointDelay = 2 * time.Second

// A tap whose node was killed resumes at its checkpoint, in the same generation. Unacked records are sent again, and
// the sink drops those that it already has.
func TestKilledTapResumesAtCheckpoint(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		const n = 15_000
		sink, numbers := newCountingSink(), &numberSource{partitions: []string{"x", "y"}, perPartition: n}
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		for kills := range 4 {
			tc.start("t1", numbers.tap("t1"))
			tc.waitFor("n1", "more records", func(api.Status) bool { return sink.countVia("a") > 5500*(kills+1) })
			if kills < 3 {
				tc.kill("t1")
			}
		}
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 2*n, false)
		t.Logf("opened at %v", numbers.openedAt)
		if again, most := numbers.readBy("t1")-2*n, 3*2*200; again < 0 || again > most { // a1 knows a newer position than the log does
			t.Errorf("%d records were read again, want some and at most %d; opened at %v", again, most, numbers.openedAt)
		}
		if len(numbers.openedAt) != 8 {
			t.Errorf("opened at %v, want 8 times", numbers.openedAt)
		}
		time.Sleep(checkpointDelay)
		tc.kill("t1")
		tc.start("t1", numbers.tap("t1"))
		time.Sleep(5 * time.Second)
		if len(numbers.openedAt) != 8 {
			t.Errorf("finished partitions are read again: opened at %v", numbers.openedAt)
		}
	})
}

// Each node of a tap reads partitions that only it can see. The run ends when all of them are finished.
func TestTapsWithOwnPartitions(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		sink := newCountingSink()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(1000).tap("t1"))
		tc.start("t2", onePartition(3000).tap("t2"))
		tc.waitFor("n1", "the end of the first tap", func(st api.Status) bool { return sink.countVia("a") > 2000 && len(partitionsByNode(st)) == 1 })
		tc.kill("t2")
		st := tc.waitFor("n1", "the reason why the pipeline waits", func(st api.Status) bool { return st.Pipelines[0].Reason != "" })
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "t2") {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
		tc.start("t2", onePartition(3000).tap("t2"))
		tc.waitFor("n1", "finished", isFinished)
		if n := sink.countVia("a"); n != 4000 {
			t.Errorf("%d records came, want 1000 and 3000", n)
		}
	})
}

// A replaced input is read from its start in a new generation, so that sinks do not drop its records as duplicates.
func TestReplacedInputIsANewGeneration(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, bug := range []datapath.Bug{"", node.BugEpochGen} {
		t.Run(string(bug), func(t *testing.T) {
			withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
				tc.dataRoot, tc.bug = t.TempDir(), bug
				const n = 5000
				sink, numbers := newCountingSink(), onePartition(n)
				tc.start("n1")
				tc.start("s1", node.Role{Name: "sink", Sink: sink})
				tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
				tc.start("t1", numbers.tap("t1"))
				tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 2500 })
				tc.kill("t1")
				numbers.reset = true
				time.Sleep(time.Second) // let the records in flight arrive
				before := sink.countVia("a")
				tc.start("t1", numbers.tap("t1"))
				tc.waitFor("n1", "finished", isFinished)
				if came := sink.countVia("a") - before; (came == n) != (bug == "") {
					t.Errorf("of the %d records of the new input %d arrived, bug %q", n, came, bug)
				}
			})
		})
	}
}

// The record counts in the status do not decrease when a node restarts.
func TestRecordCountsSurviveRestart(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		numbers := onePartition(5000)
		tc.dataRoot = t.TempDir()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: newCountingSink()})
		tc.start("t1", numbers.tap("t1"))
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
			tc.waitFor("n1", "a thousand records", grown(1000))
			tc.kill(id)
			if id == "t1" {
				tc.restart(id, numbers.tap(id))
			} else {
				tc.restart(id, node.Role{Name: "sink", Sink: newCountingSink()})
			}
		}
		tc.waitFor("n1", "a thousand records", grown(1000))
	})
}

// hangingDedupSink is a sink whose dedup set survives restarts. While hangs is set, it stores records but acks none, so
// that no checkpoint covers them.
type hangingDedupSink struct {
	*countingSink
	hangs bool

	seen map[uint64][]byte // by source: the encoded stream.Seen
}

func (s *hangingDedupSink) Load(_ context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen[source], nil
}

func (s *hangingDedupSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.countingSink.Write(ctx, rs, seen); err != nil {
		return err
	}
	s.mu.Lock()
	if seen.Whole {
		s.seen[seen.Source] = nil
	}
	s.seen[seen.Source] = append(s.seen[seen.Source], seen.Bytes...)
	hangs := s.hangs
	s.mu.Unlock()
	if hangs {
		<-ctx.Done()
	}
	return nil
}

// All nodes die before the first checkpoint, when the sink has already stored some records. If the input is unchanged,
// none of those arrives again. If the input was replaced, all records of the new input arrive.
func TestInputReplacedBeforeTheFirstCheckpoint(t *testing.T) {
	tier.Slow(t)
	for _, replaced := range []bool{false, true} {
		t.Run(fmt.Sprint("replaced ", replaced), func(t *testing.T) {
			withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
				tc.dataRoot = t.TempDir()
				const n = 500
				sink, numbers := &hangingDedupSink{newCountingSink(), true, make(map[uint64][]byte)}, onePartition(n)
				start := func() {
					tc.start("s1", node.Role{Name: "sink", Sink: sink})
					tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
					tc.start("t1", numbers.tap("t1"))
				}
				tc.start("n1")
				start()
				tc.waitFor("n1", "a record", func(api.Status) bool { return sink.countVia("a") > 0 })
				for _, id := range []string{"t1", "a1", "s1"} {
					tc.kill(id)
				}
				before := sink.countVia("a")
				sink.mu.Lock()
				sink.hangs, numbers.reset = false, replaced
				sink.mu.Unlock()
				start()
				tc.waitFor("n1", "finished", isFinished)
				want := n - before
				if replaced {
					want = n
				}
				if came := sink.countVia("a") - before; came != want {
					t.Errorf("%d records arrived after %d, want %d; opened at %v", came, before, want, numbers.openedAt)
				}
			})
		})
	}
}

// A tap that cannot read records again starts from the beginning when its node restarts. It holds no claim on its
// partition.
func TestNonReplayableTapStartsOver(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		sink, numbers := newCountingSink(), &numberSource{partitions: []string{"x"}, perPartition: 2000, notReplayable: true}
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", numbers.tap("t1"))
		tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 1500 })
		tc.kill("t1")
		tc.start("t1", numbers.tap("t1"))
		st := tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 2000, true)
		if at := numbers.openedAt; len(at) != 2 || at[1] != 0 || st.Pipelines[0].Taps[0].Claim != 0 {
			t.Errorf("opened at %v, status %+v", at, st.Pipelines[0].Taps)
		}
	})
}

// Shared partitions are spread over the nodes of the role. When a node drains, others take over its partitions
// immediately. When it dies, they do so after the takeover delay.
func TestSharedPartitionsMoveBetweenNodes(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.shareTapPartitions(0)
		const n = 30_000
		sink, numbers := newCountingSink(), &numberSource{partitions: []string{"w", "x", "y", "z"}, perPartition: n, shared: true}
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", numbers.tap("t1"))
		tc.waitFor("n1", "one node with all partitions", func(st api.Status) bool { return partitionsByNode(st)["t1"] == 4 && sink.countVia("a") > 0 })
		tc.start("t2", numbers.tap("t2"))
		tc.waitFor("n1", "the second node with half of them", func(st api.Status) bool { return partitionsByNode(st)["t1"] == 2 && partitionsByNode(st)["t2"] == 2 })
		tc.waitFor("n1", "records of the second node", func(api.Status) bool { return numbers.readBy("t2") > 1000 })

		left := time.Now()
		tc.nodes["t1"].stop(nil) // starts a drain
		tc.waitFor("n1", "the second node with all partitions", func(st api.Status) bool { return partitionsByNode(st)["t2"] == 4 })
		if took := time.Since(left); took > 3*time.Second {
			t.Errorf("others got the partitions of a node that left after %v", took)
		}
		<-tc.nodes["t1"].done
		delete(tc.nodes, "t1")

		tc.start("t3", numbers.tap("t3"))
		tc.waitFor("n1", "the third node with half of them", func(st api.Status) bool { return partitionsByNode(st)["t3"] == 2 })
		tc.waitFor("n1", "records of the third node", func(api.Status) bool { return numbers.readBy("t3") > 1000 })
		died := time.Now()
		tc.kill("t3")
		tc.waitFor("n1", "the second node with all partitions again", func(st api.Status) bool { return partitionsByNode(st)["t2"] == 4 })
		if took := time.Since(died); took < 10*time.Second || took > 16*time.Second {
			t.Errorf("others got the partitions of a node that died after %v, want 10 s and the time to notice the death", took)
		}
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 4*n, false)
	})
}

// partialTap is a tap whose node sees only some partitions of the numberSource.
type partialTap struct {
	*sourceTap
	visible []string
}

func (t partialTap) Partitions(context.Context) ([]string, error) { return t.visible, nil }
func (t partialTap) Keep(known []string) []string                 { return known }

// If the nodes of a shared tap see different partitions, those that the first node has listed are read.
func TestFirstNodeDeterminesPartitions(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.shareTapPartitions(0)
		const n = 2000
		sink, numbers := newCountingSink(), &numberSource{partitions: []string{"w", "x", "y", "z"}, perPartition: n, shared: true}
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", node.Role{Name: "tap", Tap: partialTap{&sourceTap{numbers, "t1"}, []string{"w", "x"}}})
		tc.start("t2", node.Role{Name: "tap", Tap: partialTap{&sourceTap{numbers, "t2"}, []string{"y", "z"}}})
		st := tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 2*n, false)
		if taps := st.Pipelines[0].Taps; len(taps) != 2 {
			t.Errorf("partitions %+v, want two", taps)
		}
	})
}

// Without a leader, a node stops reading a partition as soon as another node could have taken it over. If no other node
// could, it keeps reading.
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
			withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
				tc.shareTapPartitions(0)
				if tt.never {
					tc.shareTapPartitions(topology.TakeoverNever)
				}
				sink, numbers := newCountingSink(), &numberSource{partitions: []string{"x", "y"}, perPartition: 100_000, shared: true}
				for _, voter := range []string{"n1", "n2", "n3"} {
					tc.start(voter)
				}
				tc.waitFor("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
				tc.start("s1", node.Role{Name: "sink", Sink: sink})
				tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
				for _, tap := range tt.taps {
					tc.start(tap, numbers.tap(tap))
				}
				tc.waitFor("n1", "records", func(st api.Status) bool {
					return partitionsByNode(st)["t1"] == 2/len(tt.taps) && numbers.readBy("t1") > 1000
				})
				tc.kill("n2")
				tc.kill("n3")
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
