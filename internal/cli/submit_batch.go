package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

const (
	// maxBatchBytes limits the jobs in one request. A request body may be twice as large as the largest document, and 64
	// bytes of it are left for the enclosing JSON.
	maxBatchBytes = 2*api.DocBytesMax - 64
	// minBatchBackoff is the first delay when the pipeline is full, which means that its backlog of jobs is at its limit.
	// The delay doubles up to jobRetryDelay.
	minBatchBackoff = 5 * time.Millisecond
	// stallWarningDelay is how long the pipeline may accept no job before the user is warned.
	stallWarningDelay = 3 * time.Second
)

// A jobIDGenerator produces the IDs for the jobs of a file: 60 random bits followed by a counter. The cluster indexes its
// backlog by ID, in a copy-on-write tree. Consecutive IDs are adjacent there, so applying a batch copies only a few parts
// of the tree instead of one for each job.
type jobIDGenerator struct {
	prefix string
	count  uint16
}

func (g *jobIDGenerator) next() string {
	if g.count == 0 {
		g.prefix = api.NewJobID()[:12]
	}
	g.count++
	return fmt.Sprintf("%s%04x", g.prefix, g.count-1)
}

// A jobBatcher submits the lines of "weir submit -f" in batches. It has one request in flight at a time, which
// preserves the order of the jobs. When the pipeline is full and accepts only a part of a batch, the jobBatcher backs
// off and retries the rest in smaller batches.
type jobBatcher struct {
	cfg     submitConfig
	client  *jobClient
	lines   <-chan *lineJob // each line of the file, with the job that it becomes
	pending []*lineJob      // received from lines, but not yet accepted by the cluster

	onStall func() // called repeatedly once no line has been accepted for stallWarningDelay
}

// run submits lines until b.lines is closed, ctx is done, or a line fails with an error that ends the command.
func (b *jobBatcher) run(ctx context.Context) {
	batchSize, backoff := api.BatchJobsMax, minBatchBackoff
	var stalledFor time.Duration // total backoff since a line was last accepted or rejected
	for b.fillPending(batchSize) {
		tried, resolved, err := b.sendBatch(ctx, batchSize)
		if resolved > 0 {
			stalledFor = 0
		}
		switch {
		case err != nil:
			b.pending[0].finish(api.Job{}, err)
			return
		case resolved == tried:
			batchSize, backoff = min(2*batchSize, api.BatchJobsMax), minBatchBackoff
			continue
		case resolved == 0:
			backoff = min(2*backoff, jobRetryDelay)
			stalledFor += backoff
		}
		if stalledFor > stallWarningDelay {
			b.onStall()
		}
		batchSize = 2*resolved + 1   // Do not keep sending a thousand documents to a full pipeline.
		_ = wait.Sleep(ctx, backoff) // If ctx is done, the next request fails.
	}
}

// fillPending moves available lines to b.pending, up to batchSize, and reports whether there is work. It blocks only
// for the first line, because the writer of a pipe may wait for that line's result before sending more.
func (b *jobBatcher) fillPending(batchSize int) bool {
	for len(b.pending) == 0 || len(b.pending) < batchSize && len(b.lines) > 0 {
		line, more := <-b.lines
		if !more {
			return false
		}
		b.pending = append(b.pending, line)
	}
	return true
}

// nextBatch builds a request from the first pending lines, limited by batchSize and maxBatchBytes.
func (b *jobBatcher) nextBatch(batchSize int) (batch api.JobBatch, err error) {
	job := api.BatchJob{
		Timeout: api.Duration{Duration: b.cfg.Timeout}, Callback: b.cfg.Callback, AllowPartial: b.cfg.AllowPartial,
		Delay: api.Duration{Duration: b.cfg.Delay}, At: b.cfg.At, Priority: b.cfg.Priority, ID: b.pending[0].id,
	}
	jobWithoutDoc, err := json.Marshal(job) // gives the bytes that each job adds besides its document
	size := 0
	for _, line := range b.pending[:min(batchSize, len(b.pending))] {
		if size += len(jobWithoutDoc) + len(line.doc); size > maxBatchBytes {
			break
		}
		job.ID, job.Doc = line.id, line.doc
		batch.Jobs = append(batch.Jobs, job)
	}
	return batch, err
}

// sendBatch submits one batch. It returns how many lines it tried, and how many of them are resolved, that is, accepted
// or rejected as invalid. The others stay in b.pending, and a returned error applies to the first of those.
func (b *jobBatcher) sendBatch(ctx context.Context, batchSize int) (tried, resolved int, err error) {
	batch, err := b.nextBatch(batchSize)
	if err != nil {
		return 0, 0, err
	}
	var resp api.JobOutcomes
	// The cluster stores only a limited number of finished jobs, and may drop one before --wait first polls for it. The
	// parameter "keep" makes the node retain the results for 5 s in any case.
	route := api.Path("POST /v1/pipelines/%s/jobs/batch?keep=%s", b.cfg.Pipeline, fmt.Sprint(b.cfg.wait))
	// The cluster normally retains the IDs of finished jobs, to detect that a job is submitted again. Nobody will reuse these
	// IDs, so declare them to be random, which saves that space.
	err = jobRequestFunc(b.client.callWithRetry).withRandomIDs(ctx, route, batch, &resp)
	if err != nil {
		return 0, 0, err
	}
	tried = len(batch.Jobs)
	if len(resp.Outcomes) != tried || slices.Contains(resp.Outcomes, api.JobOutcome{}) {
		return 0, 0, errors.New("not a weir node's response: it lacks the outcome of a job")
	}
	var retry []*lineJob
	for i, outcome := range resp.Outcomes {
		line := b.pending[i]
		if outcome.Job != nil {
			b.handleAccepted(ctx, line, *outcome.Job)
			continue
		}
		apiErr := &api.Error{Status: outcome.Error.Status, Exit: outcome.Error.Exit, Text: outcome.Error.Detail}
		if apiErr.Exit == exitcode.Data { // The document is invalid, so a retry cannot help.
			line.finish(api.Job{}, apiErr)
			continue
		}
		if len(retry) == 0 && !apiErr.Temporary() {
			err = apiErr
		}
		retry = append(retry, line)
	}
	b.pending = append(retry, b.pending[tried:]...)
	return tried, tried - len(retry), err
}

// handleAccepted completes a line whose job the cluster has accepted: immediately or, with --wait, when the job ends.
func (b *jobBatcher) handleAccepted(ctx context.Context, line *lineJob, job api.Job) {
	if b.cfg.asJSON {
		job.Doc = jsonl.FixUnicode(line.doc) // The response omits the document, which --json prints.
	}
	if !b.cfg.wait {
		line.finish(job, nil)
		return
	}
	// With --wait, the command reads only a limited number of lines ahead of the results, so later lines are submitted as
	// earlier jobs finish. Replace --delay with AtMS, the time for which the first job is scheduled, so that those lines do
	// not wait out the delay again.
	if b.cfg.Delay > 0 {
		b.cfg.Delay, b.cfg.At = 0, time.UnixMilli(job.AtMS)
	}
	go func() { line.finish(b.client.waitForJob(ctx, job)) }() // exits when the job ends or ctx is done
}
