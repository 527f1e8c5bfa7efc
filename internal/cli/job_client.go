package cli

import (
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

const (
	// jobPollTimeout is how long one long poll waits for a job to finish.
	jobPollTimeout = 10 * time.Second
	// jobRetryDelay is the delay before a request is retried.
	jobRetryDelay = 200 * time.Millisecond
	// jobUnreachableTimeout is how long a request is retried while no node responds. That is enough time for a killed node
	// to be restarted.
	jobUnreachableTimeout = 30 * time.Second
)

// A jobClient sends requests about jobs to a cluster. A job outlives the node that accepted it, so the client fails
// over to another local node if the current one dies. It is safe for concurrent use.
type jobClient struct {
	addr string // the node address from the flag --addr; empty means any node on this machine

	mu      sync.Mutex // held during the search for a node, so that one goroutine searches for all
	current string     // the address in use; empty until a node is found
}

// pickNode returns the address of the node to use. It searches for a node if there is none yet, or if the current one
// is failedAddr.
func (c *jobClient) pickNode(ctx context.Context, failedAddr string) (addr string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == "" || c.current == failedAddr {
		c.current, err = resolveNodeAddr(ctx, c.addr)
	}
	return c.current, err
}

// call sends a request once, without retries. route is an HTTP method and a path, as in "GET /v1/jobs". The response is
// decoded into out.
func (c *jobClient) call(ctx context.Context, route string, body, out any) error {
	addr, err := c.pickNode(ctx, "")
	if err != nil {
		return err
	}
	return api.Do(ctx, addr, route, body, out)
}

// callWithRetry is like call, but retries temporary errors, as when the pipeline has too many waiting jobs or the cluster
// has no leader. If the node is unreachable, it tries other nodes for up to jobUnreachableTimeout.
func (c *jobClient) callWithRetry(ctx context.Context, route string, body, out any) error {
	failedAddr := ""
	for respondedAt := time.Now(); ; {
		addr, err := c.pickNode(ctx, failedAddr)
		if err == nil {
			err = api.Do(ctx, addr, route, body, out)
		}
		apiErr, _ := errors.AsType[*api.Error](err)
		// Classify the error by the exit code that weir would report for it. One of those codes means that a node is unreachable.
		exitErr, _ := errors.AsType[*exitcode.Error](attachExitCode(err))
		switch {
		case err == nil:
			return nil
		case apiErr != nil && apiErr.Temporary():
			respondedAt = time.Now()
		case apiErr != nil, exitErr.Code != exitcode.Unreachable, time.Since(respondedAt) > jobUnreachableTimeout:
			return err
		default:
			failedAddr = addr
		}
		if err := wait.Sleep(ctx, jobRetryDelay); err != nil {
			return err
		}
	}
}

// waitForJob long-polls until job has finished, and returns its final state.
func (c *jobClient) waitForJob(ctx context.Context, job api.Job) (api.Job, error) {
	for !job.Ended() {
		var latest api.Job
		if err := c.callWithRetry(ctx, api.Path("GET /v1/jobs/%s?pipeline=%s&wait=%s", job.ID, job.Pipeline,
			jobPollTimeout.String()), nil, &latest); err != nil {
			return job, err
		}
		job = latest
	}
	return job, nil
}
