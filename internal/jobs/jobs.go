// Package jobs runs the jobs of a pipeline as ordinary records. Tap reads them from the cluster's log, and Sink commits their results.
//
//	queue ──> backlog ── admit ──> open jobs ──> Tap ──> roles ──> Sink ──> results ──> queue
//
// Package queue answers clients, admit decides how many jobs are open, and processor calls HTTP workers that register themselves.
// The state machine is in consensus/state. A reader of Tap has three goroutines, which its Close ends: tellEnded, wake and resize.
package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/brokermsg"
	"weir/stream"
	"weir/topology"
)

// Headers of the records of a job.
const (
	HeaderJob    = "weir-job"            // its ID
	headerNumber = HeaderJob + "-number" // of its attempt
	headerStep   = brokermsg.HeaderJobStepPrefix
)

// partition is the only one: a sink writes records of one partition at a time, and each Write waits for the log.
const partition = "jobs"

// Log is what the package needs of the cluster's log.
type Log interface {
	State() *consensus.State
	Moved() <-chan struct{}
	Propose(context.Context, consensus.Command) error
}

// HasJobTap reports whether a pipeline takes jobs.
func HasJobTap(p topology.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
}

// BacklogLen returns how many jobs of a pipeline its tap has not been given. They never start once the tap is gone.
func BacklogLen(p consensus.Pipeline) int {
	if p.Jobs == nil {
		return 0
	}
	return p.Jobs.Backlog.Len()
}

// NumberOf returns the number of a record's job; 0: it is of none.
func NumberOf(r *stream.Record) uint64 {
	n, _ := strconv.ParseUint(r.Header[headerNumber], 10, 64)
	return n
}

// over reports whether a job has ended. A node may not know the newest jobs yet.
func over(jobs *consensus.Jobs, number uint64) bool {
	return number > 0 && jobs != nil && number <= jobs.Last && jobs.OpenAt(number) == nil
}

// tellAgain is the pause after a proposal that no leader took.
const tellAgain = 100 * time.Millisecond

// tell brings news to the log. It tries until ctx is done. It drops the news of a pipeline that is gone.
func tell(ctx context.Context, log Log, pipeline string, news []consensus.News) error {
	var full time.Time // since when the log has no room for the next results
	for len(news) > 0 {
		some := news[:fit(news)]
		err := log.Propose(ctx, consensus.Tell(pipeline, some...))
		if errors.Is(err, consensus.ErrBusy) {
			if full = cmp.Or(full, time.Now()); !awaitRoom(ctx, log, &full) && ctx.Err() == nil {
				for i, n := range some { // the log always takes failures
					some[i] = consensus.News{Number: n.Number, Failure: &consensus.JobFailure{Reason: consensus.NoRoom}}
				}
			}
		} else if _, refused := errors.AsType[consensus.Refusal](err); err == nil || refused {
			full = time.Time{}
			news = news[len(some):]
			continue
		}
		if err := wait.Sleep(ctx, tellAgain); err != nil {
			return err
		}
	}
	return nil
}

// roomWait is how long results wait for room in the log. Jobs that end make room, but all of them may wait for this very sink.
const roomWait = 30 * time.Second

// awaitRoom reports whether the log has room for results within roomWait after full. While callbacks take room it moves full on: they
// end without this sink.
func awaitRoom(ctx context.Context, log Log, full *time.Time) bool {
	for ctx.Err() == nil && time.Since(*full) < roomWait {
		moved, s := log.Moved(), log.State()
		if s.HasRoomForResults() {
			return true
		}
		select {
		case <-moved:
		case <-time.After(roomWait - time.Since(*full)):
		case <-ctx.Done():
		}
		if s.CallbacksTakeRoom() {
			*full = time.Now()
		}
	}
	return false
}

// newsBytes is how many bytes of results a command has, if it has more than one. With another result it fits into an entry.
const newsBytes = 512 << 10

// WriteBytes is how many bytes of results a Write of the Sink should get. In base64 and with their steps they fit into one command.
const WriteBytes = newsBytes / 2

// fit returns how many of the first news go into one command.
func fit(news []consensus.News) (n int) {
	for bytes := 0; n < min(len(news), consensus.NewsMax) && bytes < newsBytes; n++ {
		bytes += news[n].Bytes()
	}
	return n
}

// StripJobs returns a copy of a State that has no jobs. It may be kept for long, since it pins no backlog.
func StripJobs(s *consensus.State) *consensus.State {
	kept := *s
	kept.Pipelines = slices.Clone(s.Pipelines)
	for i := range kept.Pipelines {
		kept.Pipelines[i].Jobs = nil
	}
	return &kept
}
