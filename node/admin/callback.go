package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	neturl "net/url"
	"sync"
	"time"

	"weir/consensus"
	"weir/node/processor"
)

const (
	// callbacksMax is how many jobs are being posted at once, and hostCallbacksMax how many of them to one host. A host that does not
	// answer keeps its places for minutes.
	callbacksMax, hostCallbacksMax = 1024, 64
	// callbackTries is how often a job is posted before its callback is given up: for some four minutes.
	callbackTries = 8
	// callbackPause is the pause after the first try. Each pause is twice as long as the one before.
	callbackPause = 2 * time.Second
	// callbackWait is how long one answer may take.
	callbackWait = 10 * time.Second
	// callbackLook is how often the leader looks for jobs that have ended.
	callbackLook = 250 * time.Millisecond
)

// CallBack posts jobs that have ended to the URLs that their submitters gave. It does so while this node leads, until ctx is done.
// After a change of the leader a job may be posted twice.
func (a *Admin) CallBack(ctx context.Context) error {
	var posts sync.WaitGroup
	defer posts.Wait()
	// No redirect is followed, as it would lose the body.
	client := &http.Client{Timeout: callbackWait, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	defer client.CloseIdleConnections()
	var mu sync.Mutex
	busy := make(map[string]bool) // jobs that are being posted, by pipeline and number; guarded by mu
	hosts := make(map[string]int) // how many of them go to each host; likewise
	for look := time.Tick(callbackLook); ; {
		select {
		case <-look:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if !a.cfg.Consensus.IsLeader() {
			continue
		}
		for pipeline, job := range uncalled(a.cfg.Consensus.State()) {
			key, host := fmt.Sprint(pipeline, "/", job.Number), hostOf(job.Callback)
			mu.Lock()
			begin := !busy[key] && len(busy) < callbacksMax && hosts[host] < hostCallbacksMax
			if begin {
				busy[key] = true
				hosts[host]++
			}
			mu.Unlock()
			if begin {
				posts.Go(func() { // ended by ctx, or callbackTries
					a.callBack(ctx, client, pipeline, job)
					mu.Lock()
					defer mu.Unlock()
					delete(busy, key)
					if hosts[host]--; hosts[host] == 0 {
						delete(hosts, host)
					}
				})
			}
		}
	}
}

func hostOf(url string) string {
	u, err := neturl.Parse(url)
	if err != nil {
		return "" // post says so
	}
	return u.Host
}

// uncalled yields the jobs that have ended, and whose callback has no outcome, with the names of their pipelines.
func uncalled(s *consensus.State) func(yield func(string, *consensus.Job) bool) {
	return func(yield func(string, *consensus.Job) bool) {
		for _, p := range s.Pipelines {
			if p.Jobs == nil {
				continue
			}
			for _, job := range p.Jobs.Ended {
				if job.Callback != "" && job.Called == "" && !yield(p.Name, job) {
					return
				}
			}
		}
	}
}

// callBack posts a job until the URL takes it, and notes the outcome in the log.
func (a *Admin) callBack(ctx context.Context, client *http.Client, pipeline string, job *consensus.Job) {
	var end any = jobOf(pipeline, job, true)
	if p, _ := a.cfg.Consensus.State().Pipeline(pipeline); p.HasProcessors() {
		end = processor.OutcomeOf(p.Pipeline, job)
	}
	body, err := json.Marshal(end)
	if err != nil {
		a.cfg.Log.Error("a job cannot be posted", "job", job.ID, "err", err)
		return
	}
	called, pause := "", callbackPause
	for try := 1; ; try++ {
		var taken bool
		if called, taken = post(ctx, client, job.Callback, body); taken {
			break
		}
		if try == callbackTries {
			called = fmt.Sprintf("given up after %d tries: %s", try, called)
			break
		}
		select {
		case <-time.After(pause):
			pause *= 2
		case <-ctx.Done():
			return // the next leader begins anew
		}
	}
	news := consensus.Tell(pipeline, consensus.News{Number: job.Number, Called: called})
	noted := func(s *consensus.State) bool { // so that CallBack does not begin anew
		now := findJob(s, pipeline, job.ID)
		return now == nil || now.Number != job.Number || now.Called != ""
	}
	if err := a.propose(ctx, news, noted); err != nil {
		a.cfg.Log.Warn("a job was posted, and the log does not have that: it will be posted again", "job", job.ID, "err", err)
	}
}

// post posts a job once. It returns the answer, and whether the URL took the job.
func post(ctx context.Context, client *http.Client, url string, body []byte) (answer string, taken bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return "the URL cannot be used", false
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		if of, ok := errors.AsType[*neturl.Error](err); ok {
			err = of.Err // without the URL, which may have a password
		}
		return cutText(err.Error()), false
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10) // so that the connection can be used again
	return cutText(resp.Status), resp.StatusCode/100 == 2
}

// cutText returns the beginning of a text that is kept in the log.
func cutText(s string) string { return s[:min(len(s), 200)] }
