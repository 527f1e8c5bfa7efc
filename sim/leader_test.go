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

	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

var leaderSeeds = flag.Uint64("leader-seeds", tier.Size[uint64](3, 100), "how many seeds TestFlowSurvivesTheLeader and TestRollingRestartWithACrash run")

// forLeaderSeeds runs a measurement for each seed, fails those above the limit, and logs the worst.
func forLeaderSeeds(t *testing.T, what string, limit time.Duration, measure func(*testing.T, *rand.Rand) time.Duration) {
	var worst time.Duration
	for seed := range *leaderSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			got := measure(t, rand.New(rand.NewPCG(seed, 0)))
			worst = max(worst, got)
			if got > limit {
				t.Errorf("%s: %v, want at most %v", what, got, limit)
			}
		})
	}
	t.Logf("%s: at worst %v in %d seeds", what, worst, *leaderSeeds)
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

// The first of five to eight nodes has the tap. The others join in a random order, and then the leader is killed. The flow counts as
// paused while the sink lacks the oldest record, even if later ones arrive.
func TestFlowSurvivesTheLeader(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "pause of the flow", 2*time.Second, func(t *testing.T, r *rand.Rand) (longest time.Duration) {
		withCluster(t, "tap -> a -> b -> sink", func(l *testCluster) {
			if r.IntN(2) == 0 {
				l.dataRoot = l.t.TempDir()
			}
			sink := newCountingSink()
			a, b := node.Role{Name: "a", Handler: appendName("a")}, node.Role{Name: "b", Handler: appendName("b")}
			others := [][]node.Role{{a}, {b}, {sink.role()}}
			for range 1 + r.IntN(4) {
				others = append(others, [][]node.Role{nil, {a}, {b}, {a, b}}[r.IntN(4)])
			}
			r.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
			l.start("first", numberTap{n: unbounded, interval: 50 * time.Millisecond}.role())
			for i, roles := range others {
				time.Sleep(randomDuration(r, 2*time.Second))
				l.start(nthNodeName(i), roles...)
			}
			time.Sleep(4 * time.Second) // Placement must not take longer.
			placed := l.nodes["first"].View()
			time.Sleep(randomDuration(r, 3*time.Second))
			if now := l.nodes["first"].View(); now.Term != placed.Term || !slices.Equal(now.Voters, placed.Voters) {
				l.t.Errorf("%s led %v in term %d, and then %s led %v in term %d", placed.Leader, placed.Voters, placed.Term, now.Leader, now.Voters, now.Term)
			}
			l.kill(string(placed.Leader))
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

// memorySocket stands in for a node's Unix socket, because virtual time cannot pass while a goroutine waits for a real one.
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

// readinessProbe returns a function that requests /readyz of a node that has just started.
func readinessProbe(t *testing.T, n *testNode) func() bool {
	table := api.NewTable(t.Context(), api.Config{Source: n.Node, Log: slog.New(slog.DiscardHandler)})
	n.Routes(table)
	socket := memorySocket{conns: make(chan net.Conn)}
	socket.closed, socket.close = context.WithCancel(t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { _ = api.Serve(t.Context(), socket, table) }) // ended by the end of the test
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

// rollout restarts three servers one after another, each when the previous one is ready, while one crash hits a random server.
type rollout struct {
	*expectCluster
	r        *rand.Rand
	pending  []int // the servers that have yet to be stopped
	current  int   // the server that was stopped last; 0 = none
	stopping bool  // current has not exited yet
	startAt  map[int]time.Time
	ready    map[int]func() bool
	paused   bool // the pipeline's state, which commits toggles
}

func (ro *rollout) start(i int) {
	ro.startNth(i, func(cfg *node.Config) { cfg.Pipelines = append(cfg.Pipelines, ro.initial) })
	ro.ready[i] = readinessProbe(ro.t, ro.nodes[nthNodeName(i)])
	delete(ro.startAt, i)
}

// scheduleStart draws a downtime. One in four is long enough for raft to reach its longest pause between retries.
func (ro *rollout) scheduleStart(i int) {
	limit := []time.Duration{time.Second, 5 * time.Second, 10 * time.Second, 40 * time.Second}[ro.r.IntN(4)]
	ro.startAt[i] = time.Now().Add(randomDuration(ro.r, limit))
}

func (ro *rollout) isUp(i int) bool {
	return ro.nodes[nthNodeName(i)] != nil && !(ro.stopping && i == ro.current)
}

// advance does what is due, and reports whether the rollout is over and all servers are up.
func (ro *rollout) advance() (done bool) {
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

// commits reports whether some leader can commit an entry now.
func (ro *rollout) commits() bool {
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

// Whenever two of the three servers are up, the log takes entries again within the time of a restart and a few elections.
func TestRollingRestartWithACrash(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "time without a commit while two servers are up", 4*time.Second, func(t *testing.T, r *rand.Rand) (longest time.Duration) {
		withExpectCluster(t, 3, 3, func(f *expectCluster) {
			ro := &rollout{expectCluster: f, r: r, startAt: make(map[int]time.Time), ready: make(map[int]func() bool)}
			for _, i := range r.Perm(f.size) {
				ro.start(i + 1)
				ro.pending = append(ro.pending, i+1)
			}
			f.waitFor("n1", "three voters and the pipeline", func(st api.Status) bool { return hasVoters(3)(st) && len(st.Pipelines) == 1 })
			// The crash follows a random stop or start, since a moment drawn from the whole rollout would mostly hit long downtimes.
			crashStep, crashDelay := 1+r.IntN(2*f.size), randomDuration(r, 3*time.Second)
			var crashAt time.Time
			crashed, steps := false, 0
			began, healthyAt := time.Now(), time.Now()
			for done := false; !done || !crashed || time.Since(healthyAt) > 0; {
				time.Sleep(100 * time.Millisecond)
				if time.Since(began) > 5*time.Minute {
					f.t.Fatalf("the rollout is stuck at server %d", ro.current)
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
					f.kill(nthNodeName(victim))
					ro.startAt[victim] = time.Now().Add(randomDuration(r, 30*time.Second)) // The other two mostly have to do without it.
					crashed, done = true, false
					continue
				}
				if len(up) < 2 || ro.commits() {
					healthyAt = time.Now()
				}
				longest = max(longest, time.Since(healthyAt))
			}
			f.waitFor("n1", "three voters again", hasVoters(3))
		})
		return longest
	})
}

// A voter that returns after a long stop must get entries immediately, since the leader may need its acks.
func TestReturningVoterCommits(t *testing.T) {
	tier.Slow(t)
	withExpectCluster(t, 3, 3, func(f *expectCluster) {
		ro := &rollout{expectCluster: f, ready: make(map[int]func() bool)}
		for i := range f.size {
			ro.start(i + 1)
		}
		leader := f.waitFor("n1", "three voters", hasVoters(3)).Leader
		follower := 1 + slices.IndexFunc([]int{1, 2, 3}, func(i int) bool { return nthNodeName(i) != leader })
		for _, downtime := range []time.Duration{60 * time.Second, 65 * time.Second} {
			f.leave(nthNodeName(follower))
			time.Sleep(downtime)
			ro.start(follower)
			for began := time.Now(); !f.nodes[nthNodeName(follower)].View().Quorum || !ro.ready[follower](); time.Sleep(100 * time.Millisecond) {
				if time.Since(began) > 2*time.Second {
					f.t.Fatalf("a voter that was down for %v is not ready after 2 s", downtime)
				}
			}
		}
	})
}

// A server that has lost its disk is ready only when all three servers vote again.
func TestServerIsReadyWithItsVote(t *testing.T) {
	tier.Slow(t)
	withExpectCluster(t, 3, 3, func(f *expectCluster) {
		for i := range f.size {
			f.startNth(i + 1)
		}
		f.waitFor("n1", "three voters", hasVoters(3))
		f.wipe(3)
		f.startNth(3)
		ready := readinessProbe(f.t, f.nodes["n3"])
		for began := time.Now(); !ready(); time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				f.t.Fatal("n3 does not become ready")
			}
		}
		if st, err := f.nodes["n3"].Status(f.t.Context()); err != nil || !hasVoters(3)(st) {
			f.t.Errorf("n3 is ready while %v of the voters %v have their votes: %v", st.VotersThere, st.Voters, err)
		}
	})
}

// All servers are set up again with empty disks, while a worker keeps running.
func TestWorkerOfAReplacedCluster(t *testing.T) {
	tier.Slow(t)
	for name, worker := range map[string]struct{ ephemeral, disk bool }{
		"ephemeral": {true, false}, "ephemeral with a disk": {true, true}, "plain": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withExpectCluster(t, 3, 3, func(f *expectCluster) {
				for i := range f.size {
					f.startNth(i + 1)
				}
				f.waitFor("n1", "three voters", hasVoters(3))
				f.startNth(4, func(cfg *node.Config) {
					cfg.Ephemeral, cfg.Expect = worker.ephemeral, 0
					if !worker.disk {
						cfg.DataDir = ""
					}
				})
				n := f.nodes["n4"]
				ready := readinessProbe(f.t, n)
				f.waitFor("n1", "a ready worker", func(api.Status) bool { return ready() })
				for i := range f.size {
					f.wipe(i + 1)
				}
				time.Sleep(10 * time.Second)
				if !ready() || len(n.done) > 0 {
					f.t.Fatal("the worker has given up on servers that may still return")
				}
				for i := range f.size {
					f.startNth(i + 1)
				}
				if worker.ephemeral {
					f.waitFor("n1", "a new cluster", hasVoters(3))
				}
				if !worker.ephemeral || worker.disk {
					f.waitFor("n1", "a worker that is not ready", func(api.Status) bool { return !ready() })
					return
				}
				f.waitFor("n1", "a worker that has exited", func(api.Status) bool { return len(n.done) > 0 })
				err := <-n.done
				if ended, ok := errors.AsType[*exitcode.Error](err); !ok || ended.Code != exitcode.Busy {
					f.t.Errorf("the worker has ended with %v, want exit code %d", err, exitcode.Busy)
				}
			})
		})
	}
}
