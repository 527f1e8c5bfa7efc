package cli

import (
	"context"
	"errors"
	"regexp"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/node/api"
)

const (
	// jobPoll is how long one call waits for the end of a job.
	jobPoll = 10 * time.Second
	// jobAgain is the pause before a call is made again.
	jobAgain = 200 * time.Millisecond
	// jobLost is how long a call is tried while no node answers: in that time a node that was killed is started again.
	jobLost = 30 * time.Second
)

// jobNode is the node that is asked about jobs, and another one where that node dies. Its methods may be called concurrently.
type jobNode struct {
	addr string // as nodeAt takes it

	mu sync.Mutex // held while a node is looked for: one does so for all
	at string     // the node that was found; "" = none
}

// find returns the address of the node to ask. If that is "" or gone, it looks for another one.
func (n *jobNode) find(ctx context.Context, gone string) (at string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.at == "" || n.at == gone {
		n.at, err = nodeAt(ctx, n.addr)
	}
	return n.at, err
}

// call makes a call once.
func (n *jobNode) call(ctx context.Context, route string, body, out any) error {
	at, err := n.find(ctx, "")
	if err != nil {
		return err
	}
	return api.Do(ctx, at, route, body, out)
}

// persist makes a call, and again where the pipeline is busy, nobody leads, or the node that was asked dies.
func (n *jobNode) persist(ctx context.Context, route string, body, out any) error {
	gone := ""
	for heard := time.Now(); ; {
		at, err := n.find(ctx, gone)
		if err == nil {
			err = api.Do(ctx, at, route, body, out)
		}
		refused, _ := errors.AsType[*api.Error](err)
		code, _ := errors.AsType[*exitcode.Error](withCode(err))
		switch {
		case err == nil:
			return nil
		case refused != nil && refused.Temporary():
			heard = time.Now()
		case refused != nil, code.Code != exitcode.Unreachable, time.Since(heard) > jobLost:
			return err
		default:
			gone = at
		}
		if err := wait.Sleep(ctx, jobAgain); err != nil {
			return err
		}
	}
}

// await waits until a job has ended.
func (n *jobNode) await(ctx context.Context, job api.Job) (api.Job, error) {
	for !job.Ended() {
		var now api.Job
		if err := n.persist(ctx, api.Path("GET /v1/jobs/%s?pipeline=%s&wait=%s", job.ID, job.Pipeline, jobPoll.String()), nil, &now); err != nil {
			return job, err
		}
		job = now
	}
	return job, nil
}

// olderRefusal is how earlier releases refuse a parameter, a state or a route that they lack.
var olderRefusal = regexp.MustCompile(`^query\.\w+: unknown query parameter|^query\.state: expected|^there is no POST /`)

// isOlder reports whether a node has refused a call because its release lacks something.
func isOlder(err error) bool {
	refused, _ := errors.AsType[*api.Error](err)
	return refused != nil && olderRefusal.MatchString(refused.Text)
}

// explainOlder replaces such a refusal by a sentence that names the features.
func explainOlder(err error, features string) error {
	if isOlder(err) {
		return api.NotYet.Errorf("%s need release 0.4.0 on all nodes: upgrade them first", features)
	}
	return err
}
