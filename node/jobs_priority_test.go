package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/fault"
	"weir/internal/jobs"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// startLog records the documents of jobs, in the order in which the workers started them.
type startLog struct {
	mu   sync.Mutex
	docs []string
}

func (s *startLog) add(doc string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.docs = append(s.docs, doc)
}

func (s *startLog) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.docs)
}

// newWorker returns a role that takes delay for each job. port maps a job's number to its output port, or to "drop" or
// "fail". If port is nil, every job goes to the default port. Only the role named w records its starts.
func (s *startLog) newWorker(name string, capacity int, delay time.Duration, port func(int) string) Role {
	handle := func(ctx context.Context, r stream.Record, out stream.Emitter) error {
		to := ""
		if n, _ := strconv.Atoi(string(r.Body)); port != nil {
			to = port(n)
		}
		if to == "fail" {
			return errors.New("not now")
		}
		if name == "w" {
			s.add(string(r.Body))
		}
		if time.Sleep(delay); to == "drop" {
			return nil
		}
		return out.Emit(ctx, stream.Out{Body: r.Body, Port: to})
	}
	return Role{Name: name, Capacity: capacity, Handler: stream.Each(handle), Backoff: stream.Backoff{Min: time.Hour, Max: time.Hour}}
}

// startJobPipeline starts one node with the roles in and out, which it returns, and one node for each worker.
func (c *testCluster) startJobPipeline(workers ...Role) *Node {
	for i := range c.def.Roles {
		if r := &c.def.Roles[i]; r.Name == "in" {
			r.Shared, r.Jobs = true, &topology.Jobs{Max: 100_000, History: 100}
		} else if r.Name == "m" {
			r.Kind, r.Assembly = topology.KindMerge, topology.AssemblyParts
		}
	}
	n, _ := c.addNode(Role{Name: "in", Tap: new(jobs.Tap)}, func(cfg *Config) { cfg.Roles = append(cfg.Roles, Role{Name: "out", Sink: new(jobs.Sink)}) })
	for _, w := range workers {
		c.addNode(w)
	}
	c.waitFor("the pipeline runs", func(st api.Status) bool {
		return len(n.consensus.State().Roster) > len(workers) && len(st.Pipelines) > 0 && st.Pipelines[0].State == "running"
	})
	time.Sleep(2 * time.Second)
	return n
}

// enqueueJobs adds count jobs to pipeline p. Their documents are the numbers from 0 up.
func enqueueJobs(t testing.TB, n *Node, count, priority int) {
	jobs := make([]state.Job, count)
	for i := range jobs {
		jobs[i] = state.Job{ID: fmt.Sprint(priority, "-", i), Doc: fmt.Append(nil, i), AcceptedMS: time.Now().UnixMilli(), Priority: int32(priority)}
	}
	for some := range slices.Chunk(jobs, 1000) {
		if err := n.consensus.Propose(t.Context(), state.Enqueue("p", some...)); err != nil {
			t.Fatal(err)
		}
	}
}

const urgentDoc = "-1"

func submitUrgent(t *testing.T, n *Node) {
	if _, err := n.Submit(t.Context(), api.Submit{Pipeline: "p", Doc: []byte(urgentDoc), Priority: 1}); err != nil {
		t.Fatal(err)
	}
}

// With a long backlog, the workers of role w stay busy, yet only a few jobs start there ahead of an urgent one. Time
// is virtual.
func TestJobWindowBounds(t *testing.T) {
	tier.Slow(t)
	const second, unbounded = time.Second, -1
	s := new(startLog)
	every := func(n int, port, other string) func(int) string {
		return func(i int) string {
			if i%n == 0 {
				return port
			}
			return other
		}
	}
	w := s.newWorker("w", 2, second, nil)
	limited := s.newWorker("w", 50, 0, nil)
	limited.Rate.PerSecond = 2
	merge := Role{Name: "m", Assembly: new(datapath.Assembly), Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })}
	for name, tc := range map[string]struct {
		graph     string
		workers   []Role
		perSecond float64
		before    int
	}{
		"one worker":       {"in -> w -> out", []Role{s.newWorker("w", 1, second, nil)}, 1, 0},
		"three nodes":      {"in -> w -> out", []Role{w, w, w}, 6, 0},
		"unequal nodes":    {"in -> w -> out", []Role{w, s.newWorker("w", 8, second, nil)}, 10, 2},
		"short jobs":       {"in -> w -> out", []Role{s.newWorker("w", 1, second/40, nil)}, 40, 2},
		"quick step first": {"in -> a -> w -> out", []Role{s.newWorker("a", 50, second/100, nil), w}, 2, 0},
		"quick step last":  {"in -> w -> a -> out", []Role{s.newWorker("w", 20, second, nil), s.newWorker("a", 1, second/100, nil)}, 20, 0},
		"two slow steps":   {"in -> w -> a -> out", []Role{w, s.newWorker("a", 2, second, nil)}, 2, 0},
		"rate":             {"in -> w -> out", []Role{limited}, 2, 1},
		"backoff":          {"in -> w -> out", []Role{s.newWorker("w", 2, second, every(3, "fail", ""))}, 2, 0},
		"most fail":        {"in -> w -> out", []Role{s.newWorker("w", 2, second, every(50, "", "fail"))}, 1.5, unbounded},
		"filter":           {"in -> w -> a -> out", []Role{s.newWorker("w", 10, second, every(100, "", "drop")), s.newWorker("a", 1, 3*second, nil)}, 10, 0},
		"merge":            {"in -> a, w -> m -> out", []Role{s.newWorker("a", 50, 0, every(3, "fail", "")), w, merge}, 2, 0},
		"slow branch": {"in -> a -> w -> out; a.x -> b -> out",
			[]Role{s.newWorker("a", 50, 0, every(4, "x", "")), w, s.newWorker("b", 1, 20*second, nil)}, 2, unbounded},
	} {
		t.Run(name, func(t *testing.T) {
			s.docs = nil
			withCluster(t, tc.graph, func(t *testing.T, c *testCluster) {
				n := c.startJobPipeline(tc.workers...)
				enqueueJobs(t, n, 2000, 0)
				time.Sleep(5500 * time.Millisecond)
				warm := len(s.all())
				time.Sleep(10 * second)
				submitUrgent(t, n)
				started := len(s.all())
				if got := float64(started-warm) / 10; got < 0.85*tc.perSecond {
					t.Errorf("%.1f jobs start a second, want %.0f", got, tc.perSecond)
				}
				if tc.before == unbounded {
					return
				}
				c.waitFor("the urgent job starts", func(api.Status) bool { return slices.Contains(s.all(), urgentDoc) })
				together := -1 // Workers that become free simultaneously may start in any order.
				for _, r := range tc.workers {
					if r.Name == "w" && r.Rate.PerSecond == 0 {
						together += r.Capacity
					}
				}
				together = max(together, 0)
				if got := slices.Index(s.all(), urgentDoc) - started; got > tc.before+together {
					t.Errorf("%d jobs start before the urgent one, want %d", got, tc.before+together)
				}
				if got := strings.Join(s.all(), " "); name == "one worker" && !strings.HasPrefix(got, "0 1 2 3 4 5 6 7 8 9 10 ") {
					t.Errorf("the order is %s", got)
				}
			})
		})
	}
}

// Stuck jobs do not keep the other workers from getting work.
func TestStuckJobsDoNotIdleOtherWorkers(t *testing.T) {
	tier.Slow(t)
	for name, inject := range map[string]func(*testCluster){
		"dead node": func(c *testCluster) {
			c.net.Impose(fault.Cut{}, fault.Scope{From: []string{c.nodes[3].Addr()}, Both: true})
		},
		"paused branch": func(c *testCluster) {
			log := c.nodes[0].consensus
			if err := log.Propose(c.ctx, state.Pause("p", "b", true, log.State().Index)); err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, "in -> a -> w -> out; a.x -> b -> out", func(t *testing.T, c *testCluster) {
				s := new(startLog)
				route := s.newWorker("a", 50, 0, func(n int) string { return []string{"", "x"}[n%2] })
				n := c.startJobPipeline(route, s.newWorker("w", 2, time.Second, nil), s.newWorker("b", 2, time.Second, nil))
				enqueueJobs(t, n, 40, 0)
				time.Sleep(1500 * time.Millisecond)
				inject(c)
				time.Sleep(14 * time.Second)
				if got := len(s.all()); got != 20 {
					t.Errorf("%d of 20 jobs have started", got)
				}
			})
		})
	}
}

// A job does not wait for the jobs of another key while a worker is free.
func TestHotKeyDoesNotBlockOtherJobs(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "in -> w -> out", func(t *testing.T, c *testCluster) {
		c.def.Keys = []topology.EdgeKey{{Edge: c.def.Graph.In("w")[0], Key: topology.Key{Kind: topology.KeyField, Field: 1}}}
		s := new(startLog)
		n := c.startJobPipeline(s.newWorker("w", 2, time.Second, nil))
		for _, doc := range append(slices.Repeat([]string{"1"}, 100), "2") {
			if _, err := n.Submit(c.ctx, api.Submit{Pipeline: "p", Doc: []byte(doc)}); err != nil {
				t.Fatal(err)
			}
		}
		if time.Sleep(2 * time.Second); !slices.Contains(s.all(), "2") {
			t.Errorf("only %v have started", s.all())
		}
	})
}

// weir why finds the slow role even though nothing is blocked, and names a priority once its jobs starve.
func TestWhyExplainsJobBacklog(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "in -> a -> w -> out", func(t *testing.T, c *testCluster) {
		s := new(startLog)
		n := c.startJobPipeline(s.newWorker("a", 50, 0, nil), s.newWorker("w", 1, time.Second, nil))
		for priority, starves := range []bool{false, true} {
			enqueueJobs(t, n, 100, priority)
			time.Sleep(14 * time.Second)
			why, err := n.Why(c.ctx, "p")
			if err != nil {
				t.Fatal(err)
			}
			got := why.Limits[0]
			if got.Role != "w" || got.Cause != api.CauseFewHandlers || strings.Contains(got.Text, "Priority 0 is starved") != starves {
				t.Errorf("with priority %d: %+v", priority, got)
			}
		}
	})
}

// After a burst of fast jobs, the window shrinks, the Raft log stops growing, and a delayed job starts on time.
func TestIdleJobQueueWritesNoLogEntries(t *testing.T) {
	withCluster(t, "in -> w -> out", func(t *testing.T, c *testCluster) {
		s := new(startLog)
		n := c.startJobPipeline(s.newWorker("w", 2, 0, nil))
		enqueueJobs(t, n, 2000, 0)
		due := time.Now().Add(20 * time.Second).Truncate(time.Millisecond)
		if _, err := n.Submit(c.ctx, api.Submit{Pipeline: "p", Doc: []byte(urgentDoc), At: due}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if jobs := n.consensus.State().Pipelines[0].Jobs; len(s.all()) != 2000 || jobs.Window != 2 {
			t.Errorf("after a second %d jobs have started, and the window is %d", len(s.all()), jobs.Window)
		}
		time.Sleep(10 * time.Second)
		index := n.consensus.State().Index
		time.Sleep(time.Until(due) - time.Millisecond)
		if now := n.consensus.State().Index; now != index {
			t.Errorf("the log has grown from %d to %d", index, now)
		}
		time.Sleep(20 * time.Millisecond)
		if !slices.Contains(s.all(), urgentDoc) {
			t.Error("the delayed job is late")
		}
	})
}
