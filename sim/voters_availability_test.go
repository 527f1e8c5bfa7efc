package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

var leaderSeeds = flag.Uint64("leader-seeds", tier.Size[uint64](3, 100), "how many seeds each test of the loss of the leader runs")

// forLeaderSeeds runs measure once for each seed, fails the seeds whose result exceeds limit, and logs the worst
// result.
func forLeaderSeeds(t *testing.T, metric string, limit time.Duration, measure func(*testing.T, *rand.Rand) time.Duration) {
	var worst time.Duration
	for seed := range *leaderSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			got := measure(t, rand.New(rand.NewPCG(seed, 0)))
			worst = max(worst, got)
			if got > limit {
				t.Errorf("%s: %v, want at most %v", metric, got, limit)
			}
		})
	}
	t.Logf("%s: at worst %v in %d seeds", metric, worst, *leaderSeeds)
}

func randomDuration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}

// firstMissing returns the lowest record number, from start on, that has not arrived.
func (s *countingSink) firstMissing(start int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.byNumber[strconv.Itoa(start)] != nil {
		start++
	}
	return start
}

// TestFlowSurvivesTheLeader checks that leader placement keeps records flowing when the leader fails. The first of five
// to eight nodes runs the tap. The others join in random order, and then the leader is killed. The flow counts as
// paused while the oldest outstanding record has not reached the sink, even if later ones arrive.
func TestFlowSurvivesTheLeader(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "pause of the flow", 2*time.Second, func(t *testing.T, r *rand.Rand) (longest time.Duration) {
		withCluster(t, "tap -> a -> b -> sink", func(c *testCluster) {
			if r.IntN(2) == 0 {
				c.dataRoot = c.t.TempDir()
			}
			sink := newCountingSink()
			a, b := node.Role{Name: "a", Handler: appendName("a")}, node.Role{Name: "b", Handler: appendName("b")}
			others := [][]node.Role{{a}, {b}, {sink.role()}}
			for range 1 + r.IntN(4) {
				others = append(others, [][]node.Role{nil, {a}, {b}, {a, b}}[r.IntN(4)])
			}
			r.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
			c.start("first", numberTap{n: unbounded, interval: 50 * time.Millisecond}.role())
			for i, roles := range others {
				time.Sleep(randomDuration(r, 2*time.Second))
				c.start(nthNodeName(i), roles...)
			}
			time.Sleep(4 * time.Second) // leader placement must finish within this time
			placed := c.nodes["first"].View()
			time.Sleep(randomDuration(r, 3*time.Second))
			if now := c.nodes["first"].View(); now.Term != placed.Term || !slices.Equal(now.Voters, placed.Voters) {
				c.t.Errorf("%s led %v in term %d, and then %s led %v in term %d", placed.Leader, placed.Voters, placed.Term, now.Leader, now.Voters, now.Term)
			}
			c.kill(string(placed.Leader))
			missing, progressAt := sink.firstMissing(0), time.Now()
			for killedAt := time.Now(); time.Since(killedAt) < 8*time.Second; time.Sleep(10 * time.Millisecond) {
				longest = max(longest, time.Since(progressAt))
				if next := sink.firstMissing(missing); next > missing {
					missing, progressAt = next, time.Now()
				}
			}
		})
		return longest
	})
}

// memorySocket is an in-memory stub for a node's Unix socket. Virtual time cannot advance while a goroutine waits for a
// real socket.
type memorySocket struct {
	conns  chan net.Conn
	closed context.Context
	close  context.CancelFunc
}

type memoryConn struct{ net.Conn }

func (memoryConn) LocalAddr() net.Addr { return &net.UnixAddr{Net: "unix"} }
func (memorySocket) Addr() net.Addr    { return &net.UnixAddr{Net: "unix"} }

func (s memorySocket) Close() error {
	s.close()
	return nil
}

func (s memorySocket) Accept() (net.Conn, error) {
	select {
	case conn := <-s.conns:
		return memoryConn{conn}, nil
	case <-s.closed.Done():
		return nil, net.ErrClosed
	}
}

// newReadinessProbe serves the API of a node that has just started. It returns a function that requests /readyz, and
// reports whether the node is ready.
func newReadinessProbe(t *testing.T, n *testNode) func() bool {
	table := api.NewTable(t.Context(), api.Config{Source: n.Node, Log: slog.New(slog.DiscardHandler)})
	n.Routes(table)
	socket := memorySocket{conns: make(chan net.Conn)}
	socket.closed, socket.close = context.WithCancel(t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { _ = api.Serve(t.Context(), socket, table) }) // stops when the test ends
	t.Cleanup(serving.Wait)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		socket.conns <- theirs
		return ours, nil
	}}}
	return func() bool {
		response, err := client.Get("http://weir/readyz")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
}

// rollingRestart restarts three servers one after another, each as soon as the previous one is ready. The test may
// crash a random server in the meantime.
type rollingRestart struct {
	*expectCluster
	rng      *rand.Rand
	pending  []int // the servers that have yet to be stopped
	current  int   // the server that was stopped last, or 0
	stopping bool  // current has not exited yet
	startAt  map[int]time.Time
	ready    map[int]func() bool
	paused   bool // whether the pipeline is paused; canCommit toggles it
}

func (ro *rollingRestart) start(i int) {
	ro.startNth(i, func(cfg *node.Config) { cfg.Pipelines = append(cfg.Pipelines, ro.initial) })
	ro.ready[i] = newReadinessProbe(ro.t, ro.nodes[nthNodeName(i)])
	delete(ro.startAt, i)
}

// scheduleStart picks a random downtime for server i. One in four may be long enough for raft to reach its maximum
// backoff.
func (ro *rollingRestart) scheduleStart(i int) {
	limit := []time.Duration{time.Second, 5 * time.Second, 10 * time.Second, 40 * time.Second}[ro.rng.IntN(4)]
	ro.startAt[i] = time.Now().Add(randomDuration(ro.rng, limit))
}

func (ro *rollingRestart) isUp(i int) bool {
	return ro.nodes[nthNodeName(i)] != nil && !(ro.stopping && i == ro.current)
}

// advance stops and starts the servers that are due. It reports whether all servers have been restarted and are up.
func (ro *rollingRestart) advance() (done bool) {
	if n := ro.nodes[nthNodeName(ro.current)]; ro.stopping && len(n.done) > 0 {
		ro.leave(nthNodeName(ro.current))
		ro.stopping = false
		ro.scheduleStart(ro.current)
	}
	for i := 1; i <= ro.size; i++ {
		if at, down := ro.startAt[i]; down && !time.Now().Before(at) {
			ro.start(i)
		}
	}
	if ro.current != 0 && !(ro.isUp(ro.current) && ro.ready[ro.current]()) {
		return false
	}
	if len(ro.pending) > 0 && ro.isUp(ro.pending[0]) {
		ro.current, ro.pending, ro.stopping = ro.pending[0], ro.pending[1:], true
		ro.nodes[nthNodeName(ro.current)].stop(context.Canceled)
		return false
	}
	return len(ro.pending) == 0 && len(ro.startAt) == 0
}

// canCommit reports whether some leader can commit an entry now. It tries by pausing or resuming the pipeline.
func (ro *rollingRestart) canCommit() bool {
	for _, n := range ro.nodes {
		if n.View().Leads {
			ctx, cancel := context.WithTimeout(ro.t.Context(), 100*time.Millisecond)
			err := n.Pause(ctx, "p", !ro.paused)
			cancel()
			if err == nil {
				ro.paused = !ro.paused
				return true
			}
		}
	}
	return false
}

// TestRollingRestartWithACrash checks that whenever two of the three servers are up, the log commits entries again
// within the time of a restart and a few elections.
func TestRollingRestartWithACrash(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "time without a commit while two servers are up", 4*time.Second, func(t *testing.T, r *rand.Rand) (longest time.Duration) {
		withExpectCluster(t, 3, 3, func(c *expectCluster) {
			ro := &rollingRestart{expectCluster: c, rng: r, startAt: make(map[int]time.Time), ready: make(map[int]func() bool)}
			for _, i := range r.Perm(c.size) {
				ro.start(i + 1)
				ro.pending = append(ro.pending, i+1)
			}
			c.waitFor("n1", "three voters and the pipeline", func(st api.Status) bool { return hasVoters(3)(st) && len(st.Pipelines) == 1 })
			// The crash follows a random stop or start. A uniformly random moment would mostly fall into a long downtime.
			crashStep, crashDelay := 1+r.IntN(2*c.size), randomDuration(r, 3*time.Second)
			var crashAt time.Time
			crashed, steps := false, 0
			startedAt, healthyAt := time.Now(), time.Now()
			for done := false; !done || !crashed || time.Since(healthyAt) > 0; {
				time.Sleep(100 * time.Millisecond)
				if time.Since(startedAt) > 5*time.Minute {
					c.t.Fatalf("the rollout is stuck at server %d", ro.current)
				}
				wasUp := ro.current == 0 || ro.isUp(ro.current)
				previous := ro.current
				done = ro.advance()
				if ro.current != previous || wasUp != ro.isUp(ro.current) {
					steps++
				}
				if crashAt.IsZero() && (steps >= crashStep || done) {
					crashAt = time.Now().Add(crashDelay)
				}
				up := slices.DeleteFunc([]int{1, 2, 3}, func(i int) bool { return !ro.isUp(i) })
				if !crashed && !crashAt.IsZero() && time.Now().After(crashAt) {
					victim := up[r.IntN(len(up))]
					c.kill(nthNodeName(victim))
					ro.startAt[victim] = time.Now().Add(randomDuration(r, 30*time.Second)) // usually long enough that the other two must manage alone
					crashed, done = true, false
					continue
				}
				if len(up) < 2 || ro.canCommit() {
					healthyAt = time.Now()
				}
				longest = max(longest, time.Since(healthyAt))
			}
			c.waitFor("n1", "three voters again", hasVoters(3))
		})
		return longest
	})
}

// TestReturningVoterCommits checks that a voter which returns after a long downtime receives entries immediately,
// because the leader may need its acks.
func TestReturningVoterCommits(t *testing.T) {
	tier.Slow(t)
	withExpectCluster(t, 3, 3, func(c *expectCluster) {
		ro := &rollingRestart{expectCluster: c, ready: make(map[int]func() bool)}
		for i := range c.size {
			ro.start(i + 1)
		}
		leader := c.waitFor("n1", "three voters", hasVoters(3)).Leader
		follower := 1 + slices.IndexFunc([]int{1, 2, 3}, func(i int) bool { return nthNodeName(i) != leader })
		for _, downtime := range []time.Duration{60 * time.Second, 65 * time.Second} {
			c.leave(nthNodeName(follower))
			time.Sleep(downtime)
			ro.start(follower)
			for start := time.Now(); !c.nodes[nthNodeName(follower)].View().Quorum || !ro.ready[follower](); time.Sleep(100 * time.Millisecond) {
				if time.Since(start) > 2*time.Second {
					c.t.Fatalf("a voter that was down for %v is not ready after 2 s", downtime)
				}
			}
		}
	})
}

// TestServerIsReadyWithItsVote checks that a server which has lost its disk becomes ready only when all three servers
// are voters again.
func TestServerIsReadyWithItsVote(t *testing.T) {
	tier.Slow(t)
	withExpectCluster(t, 3, 3, func(c *expectCluster) {
		for i := range c.size {
			c.startNth(i + 1)
		}
		c.waitFor("n1", "three voters", hasVoters(3))
		c.wipe(3)
		c.startNth(3)
		ready := newReadinessProbe(c.t, c.nodes["n3"])
		for start := time.Now(); !ready(); time.Sleep(10 * time.Millisecond) {
			if time.Since(start) > time.Minute {
				c.t.Fatal("n3 does not become ready")
			}
		}
		if st, err := c.nodes["n3"].Status(c.t.Context()); err != nil || !hasVoters(3)(st) {
			c.t.Errorf("n3 is ready while %v of the voters %v have their votes: %v", st.VotersThere, st.Voters, err)
		}
	})
}

// TestWorkerOfAReplacedCluster sets up all servers again with empty disks, while a worker keeps running. The worker
// must become unready, or exit if it is ephemeral and has no disk.
func TestWorkerOfAReplacedCluster(t *testing.T) {
	tier.Slow(t)
	for name, worker := range map[string]struct{ ephemeral, disk bool }{
		"ephemeral": {true, false}, "ephemeral with a disk": {true, true}, "plain": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withExpectCluster(t, 3, 3, func(c *expectCluster) {
				for i := range c.size {
					c.startNth(i + 1)
				}
				c.waitFor("n1", "three voters", hasVoters(3))
				c.startNth(4, func(cfg *node.Config) {
					cfg.Ephemeral, cfg.Expect = worker.ephemeral, 0
					if !worker.disk {
						cfg.DataDir = ""
					}
				})
				n := c.nodes["n4"]
				ready := newReadinessProbe(c.t, n)
				c.waitFor("n1", "a ready worker", func(api.Status) bool { return ready() })
				for i := range c.size {
					c.wipe(i + 1)
				}
				time.Sleep(10 * time.Second)
				if !ready() || len(n.done) > 0 {
					c.t.Fatal("the worker has given up on servers that may still return")
				}
				for i := range c.size {
					c.startNth(i + 1)
				}
				if worker.ephemeral {
					c.waitFor("n1", "a new cluster", hasVoters(3))
				}
				if !worker.ephemeral || worker.disk {
					c.waitFor("n1", "a worker that is not ready", func(api.Status) bool { return !ready() })
					return
				}
				c.waitFor("n1", "a worker that has exited", func(api.Status) bool { return len(n.done) > 0 })
				err := <-n.done
				if exitErr, ok := errors.AsType[*exitcode.Error](err); !ok || exitErr.Code != exitcode.Busy {
					c.t.Errorf("the worker has ended with %v, want exit code %d", err, exitcode.Busy)
				}
			})
		})
	}
}
