package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
)

// This file times one run of the benchmark that compares weir with other job queues. A run starts one queue system with
// fresh servers, submits a fixed number of jobs that do nothing, and waits until all are done.
const (
	// The timeout of a run is baseRunTimeout, plus perJobTimeout for each job.
	baseRunTimeout = time.Minute
	perJobTimeout  = 10 * time.Millisecond
	// pollInterval is short compared with a run, which takes seconds.
	pollInterval = 10 * time.Millisecond
)

// jobQueue is a queue system under test, including its servers and workers. A value is used for a single run.
type jobQueue interface {
	// start launches the servers and workers, and returns when the workers are waiting for jobs.
	start(ctx context.Context, env *runEnv) error
	// submit enqueues the batch of jobs with index n, and returns when they are on disk. The command line sets the size of a
	// batch.
	submit(ctx context.Context, n int) error
	// wait returns when the queue has stored the completion of all jobs.
	wait(ctx context.Context) error
	// verify checks that every job was executed. It is not timed.
	verify(ctx context.Context) error
}

// runTimes holds the time until all jobs were accepted and until all were done, counted from the first submit.
type runTimes struct{ accepted, done time.Duration }

// measureRun starts q, submits all jobs from concurrent clients, and waits until they are done. o holds the benchmark's
// command-line flags, such as the numbers of jobs and clients.
func (o options) measureRun(ctx context.Context, q jobQueue) (times runTimes, err error) {
	ctx, cancel := context.WithTimeout(ctx, baseRunTimeout+time.Duration(o.jobs)*perJobTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "weir-queues-")
	if err != nil {
		return times, err
	}
	env := &runEnv{dir: dir}
	defer env.close()
	if err := q.start(ctx, env); err != nil {
		return times, fmt.Errorf("start: %w", err)
	}
	startedAt := time.Now()
	clients, submitCtx := errgroup.WithContext(ctx)
	var startedBatches atomic.Int64
	for range o.clients {
		clients.Go(func() error {
			for n := int(startedBatches.Add(1)); n <= o.jobs/o.batchSize; n = int(startedBatches.Add(1)) {
				if err := q.submit(submitCtx, n-1); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := clients.Wait(); err != nil {
		return times, fmt.Errorf("submit: %w", err)
	}
	times.accepted = time.Since(startedAt)
	if err := q.wait(ctx); err != nil {
		return times, fmt.Errorf("wait: %w", err)
	}
	times.done = time.Since(startedAt)
	return times, q.verify(ctx)
}

// runEnv is the temporary directory of one run, together with the cleanups that stop its servers.
type runEnv struct {
	dir      string
	cleanups []func() // close calls them in reverse order
}

func (e *runEnv) addCleanup(stop func()) { e.cleanups = append(e.cleanups, stop) }

// startServer starts a server process that is killed when the run ends. If the server has exited by itself before then,
// its output is printed.
func (e *runEnv) startServer(cmd *exec.Cmd) error {
	var output bytes.Buffer
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.WaitDelay = time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	e.addCleanup(func() {
		_ = cmd.Process.Kill() // The server may have exited already.
		_ = cmd.Wait()
		if cmd.ProcessState.Exited() { // false if a signal, such as the Kill above, has ended the process
			fmt.Fprintf(os.Stderr, "%s ended early:\n%s", cmd.Path, &output)
		}
	})
	return nil
}

func (e *runEnv) close() {
	for _, stop := range slices.Backward(e.cleanups) {
		stop()
	}
	os.RemoveAll(e.dir)
}

// pollUntil calls condition until it returns true and no error, or until ctx is done. An error does not end the
// polling, but the last one is reported on timeout.
func pollUntil(ctx context.Context, condition func() (bool, error)) error {
	for {
		ok, err := condition()
		if ok && err == nil {
			return nil
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// checkJobCount returns an error unless count equals the number of submitted jobs. outcome says what the counted jobs
// did, such as "succeeded".
func (o options) checkJobCount(count int, outcome string) error {
	if count != o.jobs {
		return fmt.Errorf("%d of %d jobs %s", count, o.jobs, outcome)
	}
	return nil
}
