// Package jobs runs the jobs of a pipeline as ordinary records. A job is a JSON document that a client has submitted,
// and that is stored in the cluster's Raft log. Tap reads jobs from the log, and Sink commits their results to it.
//
//	client ──> backlog ──> open jobs ──> Tap ──> roles ──> Sink ──> results ──> client
//
// A job waits in the backlog until it is opened, which assigns it a number and makes it visible to the tap. Package
// queue takes jobs from clients and returns their results, package admit decides how many jobs may be open, and package
// processor calls HTTP workers that register themselves. The state machine is in consensus/state.
//
// Each reader of a Tap has three goroutines, which its Close stops. They report ended jobs (reportEndsLoop), act on
// expired timers of jobs in the backlog (releaseDueJobs), and adjust the limit on open jobs (adjustOpenLimit).
package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/record/brokermsg"
	"weir/stream"
	"weir/topology"
)

// Headers that tie a record to its job.
const (
	HeaderJob          = "weir-job"                    // the job's ID
	headerNumber       = HeaderJob + "-number"         // the job's number; a job that is retried keeps its ID, but gets a new number
	headerPriority     = HeaderJob + "-priority"       // the job's priority, unless that is 0
	headerNonce        = HeaderJob + "-nonce"          // only in a dead letter: tells its job from a later one that reuses the ID
	headerTimingPrefix = brokermsg.HeaderJobStepPrefix // prefix of the headers that record per-role timings
)

// jobsPartition is the name of the tap's only partition. Several partitions would be slower: a sink writes the records
// of only one partition at a time, so its batches would be smaller, and each batch has to wait for a Raft commit.
const jobsPartition = "jobs"

// Log is the part of the cluster's Raft log that this package uses.
type Log interface {
	State() *state.State
	// Moved returns a channel that is closed on the next change of the State, including changes to jobs.
	Moved() <-chan struct{}
	Propose(context.Context, state.Command) error
}

// HasJobTap reports whether a pipeline accepts jobs.
func HasJobTap(p topology.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
}

// BacklogLen returns the number of a pipeline's jobs that have not been opened yet. They never start if the job tap is
// removed.
func BacklogLen(p state.Pipeline) int {
	if p.Jobs == nil {
		return 0
	}
	return p.Jobs.Backlog.Len()
}

// NumberOf returns the number of the job that a record belongs to, or 0 if it belongs to none.
func NumberOf(r *stream.Record) uint64 {
	n, _ := strconv.ParseUint(r.Header[headerNumber], 10, 64)
	return n
}

// PriorityOf returns the priority of the job whose record has the given headers.
func PriorityOf(header map[string]string) int32 {
	text, exists := header[headerPriority]
	if !exists {
		return 0
	}
	priority, _ := strconv.ParseInt(text, 10, 32)
	return int32(priority)
}

// SourceOf returns the source in the IDs of a pipeline's jobs, or 0 if it accepts none.
func SourceOf(p topology.Pipeline) uint64 {
	for _, r := range p.Roles {
		if r.Jobs != nil {
			return stream.SourceID(p.Name, r.Name, jobsPartition)
		}
	}
	return 0
}

// IsEarlierAttempt reports whether the headers of a dead letter belong to an earlier attempt of job. The dead letters of
// releases before 0.12.0 have no nonce, so their ID decides.
func IsEarlierAttempt(header map[string]string, job *state.Job) bool {
	nonce, hasNonce := header[headerNonce]
	isSameJob := header[HeaderJob] == job.ID && (!hasNonce || nonce == formatNonce(job))
	return isSameJob && NumberOf(&stream.Record{Out: stream.Out{Header: header}}) < job.Number
}

func formatNonce(job *state.Job) string { return strconv.FormatUint(uint64(job.Nonce), 10) }

// hasEnded reports whether the job with this number has ended. It returns false for a number that this node has not
// seen yet, because the node's State may lag.
func hasEnded(jobs *state.Jobs, number uint64) bool {
	// The job has ended if its number has been assigned, which is so up to Last, and OpenAt finds no open job with it.
	return number > 0 && jobs != nil && number <= jobs.Last && jobs.OpenAt(number) == nil
}

// proposeRetryDelay is the pause before a failed proposal is repeated.
const proposeRetryDelay = 100 * time.Millisecond

// proposeUpdates commits job updates to the log, in batches. Each update reports a result of a job, a failure, or that the
// job has ended. proposeUpdates retries until ctx is done. Updates that the log rejects permanently, as for a deleted
// pipeline, are dropped.
//
// The space for results in the replicated state is limited, and Propose returns ErrBusy while it is full. If a batch
// finds no space within spaceTimeout, its jobs fail, with state.NoCapacity as the reason.
func proposeUpdates(ctx context.Context, log Log, pipeline string, updates []state.JobUpdate) error {
	var fullSince time.Time // when the log first had no space for the current batch
	for len(updates) > 0 {
		batch := updates[:updateBatchLen(updates)]
		err := log.Propose(ctx, state.UpdateJobs(pipeline, batch...))
		if errors.Is(err, state.ErrBusy) {
			if fullSince = cmp.Or(fullSince, time.Now()); !awaitResultSpace(ctx, log, &fullSince) && ctx.Err() == nil {
				for i, n := range batch { // replace each update with a failure, which the log always accepts
					batch[i] = state.JobUpdate{Number: n.Number, Failure: &state.JobFailure{Reason: state.NoCapacity}}
				}
			}
		} else if _, rejected := errors.AsType[state.Rejection](err); err == nil || rejected {
			fullSince = time.Time{}
			updates = updates[len(batch):]
			continue
		}
		if err := wait.Sleep(ctx, proposeRetryDelay); err != nil {
			return err
		}
	}
	return nil
}

// spaceTimeout is how long results wait for space in the log. Space becomes free when jobs end, but all open jobs may be
// waiting for this same sink, so an unbounded wait could deadlock.
const spaceTimeout = 30 * time.Second

// awaitResultSpace waits until the log has space for results, and returns false if it has none within spaceTimeout of
// *fullSince.
//
// A job with a callback, which delivers its outcome to the client, occupies space until the callback is delivered or
// abandoned. That does not depend on this sink, so while there are such jobs, awaitResultSpace resets *fullSince.
func awaitResultSpace(ctx context.Context, log Log, fullSince *time.Time) bool {
	for ctx.Err() == nil && time.Since(*fullSince) < spaceTimeout {
		changed, s := log.Moved(), log.State()
		if s.HasCapacityForResults() {
			return true
		}
		select {
		case <-changed:
		case <-time.After(spaceTimeout - time.Since(*fullSince)):
		case <-ctx.Done():
		}
		if s.CallbacksUseCapacity() { // jobs that await their callbacks occupy some of the space
			*fullSince = time.Now()
		}
	}
	return false
}

// maxUpdateBatchBytes is the size at which a batch of updates is closed. A batch can exceed it by one result, and still
// fits into a log entry.
const maxUpdateBatchBytes = 512 << 10

// WriteBytes is how many bytes of results one call of Sink.Write should get at most. That much fits into one Raft
// command, even after it is encoded in base64 and the per-role timings are added.
const WriteBytes = maxUpdateBatchBytes / 2

// updateBatchLen returns how many of the leading updates fit into one command.
func updateBatchLen(updates []state.JobUpdate) (n int) {
	for bytes := 0; n < min(len(updates), state.JobUpdatesMax) && bytes < maxUpdateBatchBytes; n++ {
		bytes += updates[n].Bytes()
	}
	return n
}

// StripJobs returns a copy of a State without its jobs. The copy is cheap to retain, because it keeps no backlog alive.
func StripJobs(s *state.State) *state.State {
	stripped := *s
	stripped.Pipelines = slices.Clone(s.Pipelines)
	for i := range stripped.Pipelines {
		stripped.Pipelines[i].Jobs = nil
	}
	return &stripped
}
