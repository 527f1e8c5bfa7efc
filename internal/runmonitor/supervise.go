// Package runmonitor has the one loop that watches a pipeline to its end, wherever its nodes run. It starts no node and no goroutine.
package runmonitor

import (
	"context"
	"errors"
	"time"

	"weir/node/api"
)

// settleWait is the pause between a change in the log and the next status. The roles must learn of the change too.
const settleWait = time.Millisecond

// A Look returns one of these to overrule the state of the pipeline.
var (
	// ErrDone ends the watch without an error.
	ErrDone = errors.New("the run is done")
	// ErrKeepWatching continues the watch, even if the pipeline has finished or failed.
	ErrKeepWatching = errors.New("the run goes on")
)

// ErrStoppedEarly says that the nodes have ended before the pipeline, or must be stopped for an interrupt.
var ErrStoppedEarly = errors.New("the run was cut short")

// StatusHandler is given each status. An error ends the watch, except for ErrKeepWatching.
type StatusHandler = func(api.Status) error

// StatusSource is where the nodes of a pipeline run. Only Status and Pause are needed.
type StatusSource struct {
	// Status asks the nodes. An error means that they are not up yet, or are ending.
	Status func(context.Context) (api.Status, error)
	// Pause returns the time until the next status. It gets the time since the watch began, or since the log last changed.
	Pause func(quiet time.Duration) time.Duration
	// Ready says that the first status is due at once.
	Ready bool
	// Changed returns a channel that the next change in the log closes. Such a change cuts a pause short.
	Changed func() <-chan struct{}
	// Ended is closed when the nodes have ended.
	Ended <-chan struct{}
	// Drain is called at an interrupt. It stops the taps, and reports whether the watch goes on until the rest is finished.
	Drain func() bool
}

// Watch gives each status to look, which may be nil, until the pipeline has finished or failed. Then it returns the pipeline.
// After any other end it returns the zero pipeline. The end of ctx is an interrupt. The caller stops the nodes.
func Watch(ctx context.Context, at StatusSource, pipeline string, look StatusHandler) (api.Pipeline, error) {
	since, changed := time.Now(), at.nextChange()
	for due := at.Ready; ; due = false {
		if !due {
			select {
			case <-at.Ended:
				return api.Pipeline{}, ErrStoppedEarly
			case <-ctx.Done():
				if at.Drain == nil || !at.Drain() {
					return api.Pipeline{}, ErrStoppedEarly
				}
				ctx = context.WithoutCancel(ctx)
			case <-changed:
				time.Sleep(settleWait)
				since, changed = time.Now(), at.nextChange()
			case <-time.After(at.Pause(time.Since(since))):
			}
		}
		st, err := at.Status(ctx)
		if err != nil {
			continue
		}
		if look != nil {
			err = look(st)
		}
		switch p := PipelineOf(st, pipeline); {
		case errors.Is(err, ErrKeepWatching):
		case errors.Is(err, ErrDone):
			return api.Pipeline{}, nil
		case err != nil:
			return api.Pipeline{}, err
		case IsTerminal(p):
			return p, nil
		}
	}
}

func (at StatusSource) nextChange() <-chan struct{} {
	if at.Changed == nil {
		return nil
	}
	return at.Changed()
}

// IsTerminal reports whether a pipeline has finished or failed.
func IsTerminal(p api.Pipeline) bool { return p.State == "finished" || p.State == "failed" }

// PipelineOf finds a pipeline in a status. If it is not there, the result has only the name.
func PipelineOf(st api.Status, name string) api.Pipeline {
	for _, p := range st.Pipelines {
		if p.Name == name {
			return p
		}
	}
	return api.Pipeline{Name: name}
}
