package queue

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/topology"
)

// fakeCallbackLog is a log that contains ended jobs. It is also the http.RoundTripper that receives their callbacks.
type fakeCallbackLog struct {
	status                  int
	isLeader, failProposals atomic.Bool

	mu       sync.Mutex
	jobs     []*state.Job
	posts    map[string]int // by path
	outcomes map[uint64]string
}

func (l *fakeCallbackLog) IsLeader() bool { return l.isLeader.Load() }

func (l *fakeCallbackLog) Moved() <-chan struct{} { return nil }

func (l *fakeCallbackLog) State() *state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	jobs := slices.DeleteFunc(slices.Clone(l.jobs), func(job *state.Job) bool { return l.outcomes[job.Number] != "" })
	return &state.State{Pipelines: []state.Pipeline{{Pipeline: topology.Pipeline{Name: "p"}, Jobs: &state.Jobs{PendingCallbacks: jobs}}}}
}

func (l *fakeCallbackLog) Propose(_ context.Context, c state.Command) error {
	if l.failProposals.Load() {
		return consensus.ErrNoLeader
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range c.JobUpdates {
		l.outcomes[n.Number] = n.Called
	}
	return nil
}

func (l *fakeCallbackLog) RoundTrip(r *http.Request) (*http.Response, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.posts[r.URL.Path]++
	return &http.Response{StatusCode: l.status, Status: http.StatusText(l.status), Body: http.NoBody}, nil
}

// A node that becomes the leader makes all attempts for all jobs, in no more time than a single job needs. It does not
// post a job again just because the log failed to accept the outcome at first.
func TestCallbacksRetryConcurrently(t *testing.T) {
	for _, c := range []struct {
		status, posts int
		outcome       string
	}{{http.StatusOK, 1, "OK"}, {http.StatusBadGateway, maxCallbackAttempts, "given up after 8 tries"}} {
		synctest.Test(t, func(t *testing.T) {
			l := &fakeCallbackLog{status: c.status, posts: make(map[string]int), outcomes: make(map[uint64]string)}
			for i := range uint64(3 * maxCallbacksPerHost) {
				l.jobs = append(l.jobs, &state.Job{Number: i + 1, Callback: fmt.Sprint("http://hook.invalid/", i+1)})
			}
			cs := NewCallbacks(l, slog.New(slog.DiscardHandler))
			cs.client.Transport = l
			ctx, stop := context.WithCancel(t.Context())
			var group sync.WaitGroup
			group.Go(func() { _ = cs.Run(ctx) }) // exits when stop is called
			time.Sleep(time.Second)              // virtual time
			if l.mu.Lock(); len(l.posts) > 0 {
				t.Error("a node posts that does not lead")
			}
			l.mu.Unlock()
			l.failProposals.Store(true)
			l.isLeader.Store(true)
			time.Sleep(time.Minute)
			l.failProposals.Store(false)
			time.Sleep(4 * time.Minute)
			stop()
			group.Wait()
			for _, job := range l.jobs {
				if posts := l.posts[fmt.Sprint("/", job.Number)]; posts != c.posts || !strings.HasPrefix(l.outcomes[job.Number], c.outcome) {
					t.Fatalf("job %d was posted %d times, and its outcome is %q", job.Number, posts, l.outcomes[job.Number])
				}
			}
			if len(cs.deliveries)+len(cs.hosts) > 0 {
				t.Errorf("%d jobs and %d hosts are not forgotten", len(cs.deliveries), len(cs.hosts))
			}
		})
	}
}
