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
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/job"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// starts is the documents of jobs, in the order in which a worker got them.
type starts struct {
	mu   sync.Mutex
	docs []string
}

func (s *starts) add(doc string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.docs = append(s.docs, doc)
}

func (s *starts) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.docs)
}

// step is a role that takes some time for a job. port says where the job with a number goes then, or "drop" or "fail"; nil: on.
func (s *starts) step(name string, capacity int, takes time.Duration, port func(int) string) Role {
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
		if time.Sleep(takes); to == "drop" {
			return nil
		}
		return out.Emit(ctx, stream.Out{Body: r.Body, Port: to})
	}
	return Role{Name: name, Capacity: capacity, Handler: stream.Each(handle), Backoff: stream.Backoff{Min: time.Hour, Max: time.Hour}}
}

// startJobs starts a node with the roles in and out, which it returns, and one for each worker.
func (c *cluster) startJobs(workers ...Role) *Node {
	for i := range c.graph.Roles {
		if r := &c.graph.Roles[i]; r.Name == "in" {
			r.Shared, r.Jobs = true, &topology.Jobs{Max: 100_000, History: 100}
		} else if r.Name == "m" {
			r.Kind, r.Gather = topology.KindMerge, topology.GatherParts
		}
	}
	n, _ := c.add(Role{Name: "in", Tap: new(job.Tap)}, func(cfg *Config) { cfg.Roles = append(cfg.Roles, Role{Name: "out", Sink: new(job.Sink)}) })
	for _, w := range workers {
		c.add(w)
	}
	c.until("the pipeline runs", func(st api.Status) bool {
		return len(n.consensus.State().Roster) > len(workers) && len(st.Pipelines) > 0 && st.Pipelines[0].State == "running"
	})
	time.Sleep(2 * time.Second)
	return n
}

// enqueue gives the pipeline p jobs whose documents count from 0.
func enqueue(t testing.TB, n *Node, count, priority int) {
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

const urgent = "-1"

func submitUrgent(t *testing.T, n *Node) {
	if _, err := n.Submit(t.Context(), api.Submit{Pipeline: "p", Doc: []byte(urgent), Priority: 1}); err != nil {
		t.Fatal(err)
	}
}

// Behind many jobs the workers of the role w stay busy, and few jobs start there before an urgent one. Time is virtual.
func TestWindowOfJobs(t *testing.T) {
	tier.Slow(t)
	const second, unbounded = time.Second, -1
	s := new(starts)
	every := func(n int, port, other string) func(int) string {
		return func(i int) string {
			if i%n == 0 {
				return port
			}
			return other
		}
	}
	w := s.step("w", 2, second, nil)
	limited := s.step("w", 50, 0, nil)
	limited.Rate.PerSecond = 2
	merge := Role{Name: "m", Gather: new(stream.Gather), Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })}
	for name, tc := range map[string]struct {
		graph     string
		workers   []Role
		perSecond float64
		before    int
	}{
		"one worker":       {"in -> w -> out", []Role{s.step("w", 1, second, nil)}, 1, 0},
		"three nodes":      {"in -> w -> out", []Role{w, w, w}, 6, 0},
		"unequal nodes":    {"in -> w -> out", []Role{w, s.step("w", 8, second, nil)}, 10, 2},
		"short jobs":       {"in -> w -> out", []Role{s.step("w", 1, second/40, nil)}, 40, 2},
		"quick step first": {"in -> a -> w -> out", []Role{s.step("a", 50, second/100, nil), w}, 2, 0},
		"quick step last":  {"in -> w -> a -> out", []Role{s.step("w", 20, second, nil), s.step("a", 1, second/100, nil)}, 20, 0},
		"two slow steps":   {"in -> w -> a -> out", []Role{w, s.step("a", 2, second, nil)}, 2, 0},
		"rate":             {"in -> w -> out", []Role{limited}, 2, 1},
		"backoff":          {"in -> w -> out", []Role{s.step("w", 2, second, every(3, "fail", ""))}, 2, 0},
		"most fail":        {"in -> w -> out", []Role{s.step("w", 2, second, every(50, "", "fail"))}, 1.5, unbounded},
		"filter":           {"in -> w -> a -> out", []Role{s.step("w", 10, second, every(100, "", "drop")), s.step("a", 1, 3*second, nil)}, 10, 0},
		"merge":            {"in -> a, w -> m -> out", []Role{s.step("a", 50, 0, every(3, "fail", "")), w, merge}, 2, 0},
		"slow branch": {"in -> a -> w -> out; a.x -> b -> out",
			[]Role{s.step("a", 50, 0, every(4, "x", "")), w, s.step("b", 1, 20*second, nil)}, 2, unbounded},
	} {
		t.Run(name, func(t *testing.T) {
			s.docs = nil
			inCluster(t, tc.graph, func(t *testing.T, c *cluster) {
				n := c.startJobs(tc.workers...)
				enqueue(t, n, 2000, 0)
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
				c.until("the urgent job starts", func(api.Status) bool { return slices.Contains(s.all(), urgent) })
				together := -1 // Workers that are free at the same time start in any order.
				for _, r := range tc.workers {
					if r.Name == "w" && r.Rate.PerSecond == 0 {
						together += r.Capacity
					}
				}
				together = max(together, 0)
				if got := slices.Index(s.all(), urgent) - started; got > tc.before+together {
					t.Errorf("%d jobs start before the urgent one, want %d", got, tc.before+together)
				}
				if got := strings.Join(s.all(), " "); name == "one worker" && !strings.HasPrefix(got, "0 1 2 3 4 5 6 7 8 9 10 ") {
					t.Errorf("the order is %s", got)
				}
			})
		})
	}
}

// Jobs that are stuck leave the other workers busy.
func TestWindowBesideStuckJobs(t *testing.T) {
	tier.Slow(t)
	for name, harm := range map[string]func(*cluster){
		"dead node": func(c *cluster) {
			c.net.Impose(fault.Cut{}, fault.Scope{From: []string{c.nodes[3].Addr()}, Both: true})
		},
		"paused branch": func(c *cluster) {
			log := c.nodes[0].consensus
			if err := log.Propose(c.ctx, state.Pause("p", "b", true, log.State().Index)); err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, "in -> a -> w -> out; a.x -> b -> out", func(t *testing.T, c *cluster) {
				s := new(starts)
				route := s.step("a", 50, 0, func(n int) string { return []string{"", "x"}[n%2] })
				n := c.startJobs(route, s.step("w", 2, time.Second, nil), s.step("b", 2, time.Second, nil))
				enqueue(t, n, 40, 0)
				time.Sleep(1500 * time.Millisecond)
				harm(c)
				time.Sleep(14 * time.Second)
				if got := len(s.all()); got != 20 {
					t.Errorf("%d of 20 jobs have started", got)
				}
			})
		})
	}
}

// A job does not wait behind the jobs of another key while a worker is free.
func TestWindowPassesAHotKey(t *testing.T) {
	tier.Slow(t)
	inCluster(t, "in -> w -> out", func(t *testing.T, c *cluster) {
		c.graph.Keys = []topology.EdgeKey{{Edge: c.graph.Graph.In("w")[0], Key: topology.Key{Kind: topology.KeyField, Field: 1}}}
		s := new(starts)
		n := c.startJobs(s.step("w", 2, time.Second, nil))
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

// weir why finds the slow role though nothing is blocked, and names a priority once it starves.
func TestWhyOfABacklog(t *testing.T) {
	tier.Slow(t)
	inCluster(t, "in -> a -> w -> out", func(t *testing.T, c *cluster) {
		s := new(starts)
		n := c.startJobs(s.step("a", 50, 0, nil), s.step("w", 1, time.Second, nil))
		for priority, starves := range []bool{false, true} {
			enqueue(t, n, 100, priority)
			time.Sleep(14 * time.Second)
			why, err := n.Why(c.ctx, "p")
			if err != nil {
				t.Fatal(err)
			}
			got := why.Limits[0]
			if got.Role != "w" || got.Cause != api.CauseFewHandlers || strings.Contains(got.Text, "Priority 0 starves") != starves {
				t.Errorf("with priority %d: %+v", priority, got)
			}
		}
	})
}

// After quick jobs the window shrinks, the log rests, and a delayed job starts on time.
func TestQueueAtRest(t *testing.T) {
	inCluster(t, "in -> w -> out", func(t *testing.T, c *cluster) {
		s := new(starts)
		n := c.startJobs(s.step("w", 2, 0, nil))
		enqueue(t, n, 2000, 0)
		due := time.Now().Add(20 * time.Second).Truncate(time.Millisecond)
		if _, err := n.Submit(c.ctx, api.Submit{Pipeline: "p", Doc: []byte(urgent), At: due}); err != nil {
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
		if !slices.Contains(s.all(), urgent) {
			t.Error("the delayed job is late")
		}
	})
}
