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
)

const (
	// A run may take startMax, and jobMax for each job.
	startMax = time.Minute
	jobMax   = 10 * time.Millisecond
	// pollGap is short beside a run, which takes seconds.
	pollGap = 10 * time.Millisecond
)

// queue is a tool with its servers and workers, for one run.
type queue interface {
	// start returns when the workers wait for jobs.
	start(ctx context.Context, s *site) error
	// submit returns when batch number n is on disk.
	submit(ctx context.Context, n int) error
	// wait returns when the queue has stored the end of all jobs.
	wait(ctx context.Context) error
	// verify checks that all were done. It is not timed.
	verify(ctx context.Context) error
}

// timing counts from the first submit.
type timing struct{ accepted, done time.Duration }

func (o options) measure(ctx context.Context, q queue) (took timing, err error) {
	ctx, cancel := context.WithTimeout(ctx, startMax+time.Duration(o.jobs)*jobMax)
	defer cancel()
	dir, err := os.MkdirTemp("", "weir-queues-")
	if err != nil {
		return took, err
	}
	s := &site{dir: dir}
	defer s.close()
	if err := q.start(ctx, s); err != nil {
		return took, fmt.Errorf("start: %w", err)
	}
	began := time.Now()
	clients, submitting := errgroup.WithContext(ctx)
	var taken atomic.Int64
	for range o.clients {
		clients.Go(func() error {
			for n := int(taken.Add(1)); n <= o.jobs/o.batch; n = int(taken.Add(1)) {
				if err := q.submit(submitting, n-1); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := clients.Wait(); err != nil {
		return took, fmt.Errorf("submit: %w", err)
	}
	took.accepted = time.Since(began)
	if err := q.wait(ctx); err != nil {
		return took, fmt.Errorf("wait: %w", err)
	}
	took.done = time.Since(began)
	return took, q.verify(ctx)
}

// site is the directory of a run, and what must be stopped after it.
type site struct {
	dir   string
	stops []func()
}

func (s *site) atClose(stop func()) { s.stops = append(s.stops, stop) }

// serve starts a server.
func (s *site) serve(cmd *exec.Cmd) error {
	var said bytes.Buffer
	cmd.Stdout = &said
	cmd.Stderr = &said
	cmd.WaitDelay = time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	s.atClose(func() {
		_ = cmd.Process.Kill() // It may have ended already.
		_ = cmd.Wait()
		if cmd.ProcessState.Exited() {
			fmt.Fprintf(os.Stderr, "%s ended early:\n%s", cmd.Path, &said)
		}
	})
	return nil
}

func (s *site) close() {
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
	os.RemoveAll(s.dir)
}

// until polls until reached returns true and no error.
func until(ctx context.Context, reached func() (bool, error)) error {
	for {
		ok, err := reached()
		if ok && err == nil {
			return nil
		}
		select {
		case <-time.After(pollGap):
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		}
	}
}

// same compares a count of jobs with the number that was submitted.
func (o options) same(count int, what string) error {
	if count != o.jobs {
		return fmt.Errorf("%d of %d jobs %s", count, o.jobs, what)
	}
	return nil
}
