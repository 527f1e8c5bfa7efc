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
	"weir/internal/exitcode"
	"weir/node/api"
)

const (
	// batchBytesMax is the limit of a request's body, less room for its brackets.
	batchBytesMax = 2*api.DocBytesMax - 64
	// batchPauseMin is the first pause when the pipeline is full. It doubles up to jobAgain.
	batchPauseMin = 5 * time.Millisecond
	stalledAfter  = 3 * time.Second
)

// lineIDs makes the IDs of a file's jobs: 60 random bits and a counter. They are neighbours in the backlog's index, so an entry of the
// log copies a few of its nodes, not one for each job.
type lineIDs struct {
	prefix string
	count  uint16
}

func (ids *lineIDs) next() string {
	if ids.count == 0 {
		ids.prefix = api.NewJobID()[:12]
	}
	ids.count++
	return fmt.Sprintf("%s%04x", ids.prefix, ids.count-1)
}

// batcher submits the lines of a file. It makes one request at a time, which keeps their order.
type batcher struct {
	cfg   submitConfig
	node  *jobNode
	lines <-chan *jobLine
	left  []*jobLine // taken from lines, and not accepted yet

	stalled func() // is called while no line has been accepted for stalledAfter
}

// run submits lines until they or ctx end, or until one has an error that ends the command.
func (b *batcher) run(ctx context.Context) {
	most, pause := api.BatchJobsMax, batchPauseMin
	var paused time.Duration // since a line was settled
	for b.fill(most) {
		tried, settled, err := b.send(ctx, most)
		if settled > 0 {
			paused = 0
		}
		switch {
		case isOlder(err):
			b.runSingly(ctx)
			return
		case err != nil:
			b.left[0].finish(api.Job{}, err)
			return
		case settled == tried:
			most, pause = min(2*most, api.BatchJobsMax), batchPauseMin
			continue
		case settled == 0:
			pause = min(2*pause, jobAgain)
			paused += pause
		}
		if paused > stalledAfter {
			b.stalled()
		}
		most = 2*settled + 1       // a full pipeline is not sent a thousand documents again and again
		_ = wait.Sleep(ctx, pause) // the next request tells of the end of ctx
	}
}

// fill takes the lines that have been read, and reports whether there are any. It waits only for the first: a pipe may await its result.
func (b *batcher) fill(most int) bool {
	for len(b.left) == 0 || len(b.left) < most && len(b.lines) > 0 {
		line, more := <-b.lines
		if !more {
			return false
		}
		b.left = append(b.left, line)
	}
	return true
}

// next returns the first lines that fit into a request.
func (b *batcher) next(most int) (batch api.JobBatch, err error) {
	job := api.BatchJob{
		Timeout: api.Duration{Duration: b.cfg.Timeout}, Callback: b.cfg.Callback, AllowPartial: b.cfg.AllowPartial,
		Delay: api.Duration{Duration: b.cfg.Delay}, At: b.cfg.At, Priority: b.cfg.Priority, ID: b.left[0].id,
	}
	options, err := json.Marshal(job)
	size := 0
	for _, line := range b.left[:min(most, len(b.left))] {
		if size += len(options) + len(line.doc); size > batchBytesMax {
			break
		}
		job.ID, job.Doc = line.id, line.doc
		batch.Jobs = append(batch.Jobs, job)
	}
	return batch, err
}

// send makes one request. The lines that are neither accepted nor bad stay in left, and an error is that of the first of them.
func (b *batcher) send(ctx context.Context, most int) (tried, settled int, err error) {
	batch, err := b.next(most)
	if err != nil {
		return 0, 0, err
	}
	var answer api.JobOutcomes
	route := api.Path("POST /v1/pipelines/%s/jobs/batch?keep=%s", b.cfg.Pipeline, fmt.Sprint(b.cfg.wait))
	err = jobCall(b.node.persist).withRandomIDs(ctx, route, batch, &answer)
	if err != nil {
		return 0, 0, err
	}
	tried = len(batch.Jobs)
	if len(answer.Outcomes) != tried || slices.Contains(answer.Outcomes, api.JobOutcome{}) {
		return 0, 0, errors.New("not a weir node's answer: it lacks the outcome of a job")
	}
	var again []*jobLine
	for i, outcome := range answer.Outcomes {
		line := b.left[i]
		if outcome.Job != nil {
			b.accept(ctx, line, *outcome.Job)
			continue
		}
		refused := &api.Error{Status: outcome.Error.Status, Exit: outcome.Error.Exit, Text: outcome.Error.Detail}
		if refused.Exit == exitcode.Data {
			line.finish(api.Job{}, refused)
			continue
		}
		if len(again) == 0 && !refused.Temporary() {
			err = refused
		}
		again = append(again, line)
	}
	b.left = append(again, b.left[tried:]...)
	return tried, tried - len(again), err
}

// accept finishes a line whose job the cluster has, at once or when the job ends.
func (b *batcher) accept(ctx context.Context, line *jobLine, job api.Job) {
	if b.cfg.asJSON {
		job.Doc = jsonl.FixUnicode(line.doc)
	}
	if !b.cfg.wait {
		line.finish(job, nil)
		return
	}
	if b.cfg.Delay > 0 { // Later lines are submitted only as these end, and must not wait for the delay once more.
		b.cfg.Delay, b.cfg.At = 0, time.UnixMilli(job.AtMS)
	}
	go func() { line.finish(b.node.await(ctx, job)) }() // ended by ctx or the end of the job
}

// runSingly is run for a node of an earlier release. It makes a request for each line, many at once.
func (b *batcher) runSingly(ctx context.Context) {
	calls := make(chan struct{}, jobsInFlight) // a semaphore
	for ; b.fill(1); b.left = b.left[1:] {
		line, one := b.left[0], b.cfg
		one.ID, one.Doc = line.id, line.doc
		one.RandomID = true
		calls <- struct{}{}
		go func() { // ended by ctx or the end of the job
			job, err := one.submit(ctx, b.node.persist)
			if err == nil && one.wait {
				job, err = b.node.await(ctx, job)
			}
			line.finish(job, err)
			<-calls
		}()
	}
}
