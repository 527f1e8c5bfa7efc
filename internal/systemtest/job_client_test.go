package systemtest

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
)

// jobRetryDelay is the delay before a request about a job is retried.
const jobRetryDelay = 200 * time.Millisecond

// A requestFunc sends a request to a node's API, and decodes the response into out.
type requestFunc func(ctx context.Context, route string, body, out any) error

// callWithRetry is a requestFunc that retries while the node is unreachable, or reports a temporary error.
func (n *testNode) callWithRetry(ctx context.Context, route string, body, out any) error {
	for deadline := time.Now().Add(n.cluster.waitTimeout); ; {
		err := api.Do(ctx, "unix:"+n.socket(), route, body, out)
		_, isUnreachable := errors.AsType[*api.UnreachableError](err)
		apiErr, _ := errors.AsType[*api.Error](err)
		if isTemporary := isUnreachable || apiErr != nil && apiErr.Temporary(); !isTemporary || time.Now().After(deadline) {
			return err
		}
		if err := wait.Sleep(ctx, jobRetryDelay); err != nil {
			return err
		}
	}
}

// submitJob submits a job to the pipeline "jobs". options is empty, or more parameters such as "&priority=1".
func submitJob(ctx context.Context, send requestFunc, id, doc, options string) (job api.Job, err error) {
	err = send(ctx, api.Path("POST /v1/pipelines/jobs/jobs?id=%s", id)+options, json.RawMessage(doc), &job)
	return job, err
}

func (n *testNode) submit(ctx context.Context, id, doc string) (api.Job, error) {
	return submitJob(ctx, n.callWithRetry, id, doc, "")
}

// waitForJob polls until job has finished, and returns its final state.
func (n *testNode) waitForJob(ctx context.Context, job api.Job) (api.Job, error) {
	for !job.Ended() {
		var latest api.Job
		if err := n.callWithRetry(ctx, api.Path("GET /v1/jobs/%s?pipeline=%s&wait=10s", job.ID, job.Pipeline), nil, &latest); err != nil {
			return job, err
		}
		job = latest
	}
	return job, nil
}
