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
	"weir/topology"
)

// endedJobs is a log with ended jobs. It is also the host of their callbacks.
type endedJobs struct {
	status      int
	leads, deaf atomic.Bool // deaf: proposals fail

	mu     sync.Mutex
	jobs   []*consensus.Job
	posts  map[string]int // by path
	called map[uint64]string
}

func (l *endedJobs) IsLeader() bool { return l.leads.Load() }

func (l *endedJobs) Moved() <-chan struct{} { return nil }

func (l *endedJobs) State() *consensus.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	jobs := slices.DeleteFunc(slices.Clone(l.jobs), func(job *consensus.Job) bool { return l.called[job.Number] != "" })
	return &consensus.State{Pipelines: []consensus.Pipeline{{Pipeline: topology.Pipeline{Name: "p"}, Jobs: &consensus.Jobs{Calling: jobs}}}}
}

func (l *endedJobs) Propose(_ context.Context, c consensus.Command) error {
	if l.deaf.Load() {
		return consensus.ErrNoLeader
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range c.News {
		l.called[n.Number] = n.Called
	}
	return nil
}

func (l *endedJobs) RoundTrip(r *http.Request) (*http.Response, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.posts[r.URL.Path]++
	return &http.Response{StatusCode: l.status, Status: http.StatusText(l.status), Body: http.NoBody}, nil
}

// A node that becomes the leader gives each job its tries, all within the time of one. It posts no job again because the log did not
// take the outcome at once.
func TestCallbacksHaveTheirTries(t *testing.T) {
	for _, c := range []struct {
		status, posts int
		called        string
	}{{http.StatusOK, 1, "OK"}, {http.StatusBadGateway, callbackTries, "given up after 8 tries"}} {
		synctest.Test(t, func(t *testing.T) {
			l := &endedJobs{status: c.status, posts: make(map[string]int), called: make(map[uint64]string)}
			for i := range uint64(3 * hostCallbacksMax) {
				l.jobs = append(l.jobs, &consensus.Job{Number: i + 1, Callback: fmt.Sprint("http://hook.invalid/", i+1)})
			}
			cs := NewCallbacks(l, slog.New(slog.DiscardHandler))
			cs.client.Transport = l
			ctx, stop := context.WithCancel(t.Context())
			var group sync.WaitGroup
			group.Go(func() { _ = cs.Run(ctx) }) // ended by stop
			time.Sleep(time.Second)              // virtual
			if l.mu.Lock(); len(l.posts) > 0 {
				t.Error("a node posts that does not lead")
			}
			l.mu.Unlock()
			l.deaf.Store(true)
			l.leads.Store(true)
			time.Sleep(time.Minute)
			l.deaf.Store(false)
			time.Sleep(4 * time.Minute)
			stop()
			group.Wait()
			for _, job := range l.jobs {
				if posts := l.posts[fmt.Sprint("/", job.Number)]; posts != c.posts || !strings.HasPrefix(l.called[job.Number], c.called) {
					t.Fatalf("job %d was posted %d times, and its outcome is %q", job.Number, posts, l.called[job.Number])
				}
			}
			if len(cs.begun)+len(cs.hosts) > 0 {
				t.Errorf("%d jobs and %d hosts are not forgotten", len(cs.begun), len(cs.hosts))
			}
		})
	}
}
