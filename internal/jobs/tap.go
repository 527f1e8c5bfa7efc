package jobs

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/stream"
)

// Tap is the first role of a pipeline that processes jobs. It emits one record for each job in the cluster's Raft log.
//
//  1. An entry in the Raft log moves a job out of the backlog, and gives it the next job number. From then on until it
//     ends, the job is called open.
//  2. The tap reads the open jobs in the order of their numbers. A job's number is also its position.
//  3. When all records that derive from a job are acked, or its timeout passes, the tap proposes an entry that ends the job.
//
// All nodes see the same jobs, so another node can take over the tap's single partition at any time.
type Tap struct {
	log      Log
	pipeline string
}

// In returns a working Tap that reads the jobs of a pipeline from the given Raft log. The receiver is only a placeholder:
// a zero Tap in a role's configuration marks the role as the job tap.
func (*Tap) In(log Log, pipeline string) stream.Tap { return &Tap{log, pipeline} }

// Shared returns true, because all nodes of the role see the same jobs.
func (t *Tap) Shared() bool { return true }

// Partitions returns the tap's only partition.
func (t *Tap) Partitions(context.Context) ([]string, error) { return []string{jobsPartition}, nil }

// Open returns a reader for the jobs after a position, which is a job number in 8 big-endian bytes.
func (t *Tap) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	if len(after) != 0 && len(after) != 8 {
		return nil, stream.ErrReset
	}
	ctx, cancel := context.WithCancel(context.Background())
	// Without a position, start at the first job, whose number is Base()+1. Base is 0 at first. Each recovery raises it, so
	// that the numbers that lost entries have assigned are not used again.
	r := &jobReader{tap: t, lastRead: t.currentJobs().Base(), cancel: cancel, endsDue: make(chan struct{}, 1)}
	if len(after) > 0 {
		r.lastRead = binary.BigEndian.Uint64(after)
	}
	r.lastEmitted.Store(r.lastRead)
	r.group.Go(func() { r.reportEndsLoop(ctx) }) // stopped by Close
	// runReleaser proposes the entries that move jobs out of the backlog. They set how many jobs may be open, and report
	// that the start time of a scheduled job has come. Close stops it.
	r.group.Go(func() { r.runReleaser(ctx) })
	return r, nil
}

// Again reopens the partition at its first job. It implements stream.Comparer, by which the runner checks whether a
// tap's input has been replaced. For a tap without this method, the runner checks by calling Open with the position
// after the first record. Here, starting a reader after a job would wrongly imply that this job has ended.
func (t *Tap) Again(ctx context.Context, partition string, _ stream.Position) (stream.Reader, error) {
	return t.Open(ctx, partition, nil)
}

// currentJobs returns the pipeline's jobs in the current State. The result is never nil.
func (t *Tap) currentJobs() *state.Jobs {
	if p, _ := t.log.State().Pipeline(t.pipeline); p.Jobs != nil {
		return p.Jobs
	}
	return new(state.Jobs)
}

// jobReader is the stream.Reader of a Tap.
type jobReader struct {
	tap      *Tap
	lastRead uint64 // number of the most recently read job
	position [8]byte
	cancel   context.CancelFunc
	group    sync.WaitGroup
	endsDue  chan struct{} // wakes reportEndsLoop when a job is acked or has timed out

	lastEmitted    atomic.Uint64 // number of the last job that was sent downstream; updated at the following call of Next
	ackedCount     atomic.Uint64 // total number of acked jobs
	unreportedAcks atomic.Int64  // acked jobs whose ends are not in the log yet

	mu        sync.Mutex
	ackedJobs []uint64 // numbers of fully acked jobs that await reporting; guarded by mu
}

// Next blocks until the next job is open, and returns it as a record. If that job has already ended, for example by
// cancellation, Next returns its position with stream.ErrGone.
func (r *jobReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	r.lastEmitted.Store(r.lastRead)
	for {
		changed := r.tap.log.Moved() // closed on the next change of the State
		jobs := r.tap.currentJobs()
		switch job := jobs.OpenAt(r.lastRead + 1); {
		case job != nil && isOverdue(job, time.Now()):
			// Wait until reportEndsLoop has ended the job as timed out. If Next skipped the job now, it would count as acked, and
			// be reported as done.
			wait.Notify(r.endsDue)
		case r.lastRead < jobs.Last: // Last is the highest job number assigned so far
			r.lastRead++
			binary.BigEndian.PutUint64(r.position[:], r.lastRead)
			if job == nil { // the job has already ended
				return stream.Out{}, r.position[:], stream.ErrGone
			}
			header := map[string]string{HeaderJob: job.ID, headerNumber: strconv.FormatUint(job.Number, 10)}
			if job.Priority != 0 {
				header[headerPriority] = strconv.Itoa(int(job.Priority))
			}
			if job.AllowPartial {
				header[stream.HeaderPartial] = "true" // merges may continue without a failed branch
			}
			return stream.Out{Body: job.Doc, Header: header}, r.position[:], nil
		}
		resume := stream.Starved(ctx) // count the wait as idle time, not as reading
		_ = wait.For(ctx, changed)
		resume()
		if ctx.Err() != nil {
			return stream.Out{}, nil, context.Cause(ctx)
		}
	}
}

// Done is called once all records that derive from a job are acked. It queues the job's end for reportEndsLoop.
func (r *jobReader) Done(p stream.Position, _ error) {
	r.unreportedAcks.Add(1)
	r.ackedCount.Add(1)
	r.mu.Lock()
	r.ackedJobs = append(r.ackedJobs, binary.BigEndian.Uint64(p))
	r.mu.Unlock()
	wait.Notify(r.endsDue)
}

// reportEndsLoop commits the ends of acked and timed-out jobs to the log, in batches, until ctx is done.
func (r *jobReader) reportEndsLoop(ctx context.Context) {
	for tick := time.Tick(jobCheckInterval); ; {
		select {
		case <-r.endsDue:
		case <-tick:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		acked := r.ackedJobs
		r.ackedJobs = nil
		r.mu.Unlock()
		slices.Sort(acked)
		if err := proposeUpdates(ctx, r.tap.log, r.tap.pipeline, r.endUpdates(acked, time.Now())); err != nil {
			return
		}
		r.unreportedAcks.Add(-int64(len(acked)))
	}
}

// endUpdates returns an update for each open job that should end now. A job is done if its number is in the sorted slice
// acked. It is also done if the partition's checkpoint covers it, which means that the previous reader died between the
// ack and the report. Any other job ends if it has too many results, or if its timeout has passed.
func (r *jobReader) endUpdates(acked []uint64, now time.Time) (updates []state.JobUpdate) {
	p, _ := r.tap.log.State().Pipeline(r.tap.pipeline)
	checkpoint := uint64(0)
	for _, c := range p.Claims {
		// A claim's Position is a checkpoint only once c.Next, the number of acked records, is positive. Before that it is the
		// position after the first record, which is stored in order to detect a replaced input.
		if c.Partition == jobsPartition && c.Next > 0 && len(c.Position) == 8 {
			checkpoint = binary.BigEndian.Uint64(c.Position)
		}
	}
	for _, job := range r.tap.currentJobs().Open {
		_, isAcked := slices.BinarySearch(acked, job.Number)
		switch {
		case isAcked || job.Number <= checkpoint || hasTooManyResults(job): // JobDone fails a job that has a Failure.
			updates = append(updates, state.JobUpdate{Number: job.Number, Ended: state.JobDone, AtMS: now.UnixMilli()})
		case isOverdue(job, now):
			updates = append(updates, state.JobUpdate{Number: job.Number, Ended: state.JobTimedOut, AtMS: now.UnixMilli()})
		}
	}
	return updates
}

// hasTooManyResults reports whether a job will fail because the log has rejected a result or lacks space for it. Only those
// failures have no role. A job that allows partial results will count as done, so all its other work must still be done.
func hasTooManyResults(job *state.Job) bool {
	return job.Failure != nil && job.Failure.Role == "" && !job.AllowPartial
}

// isOverdue reports whether a job's timeout has passed. It counts from the acceptance, or from the scheduled start (AtMS).
func isOverdue(job *state.Job, now time.Time) bool {
	return job.TimeoutMS > 0 && max(job.AcceptedMS, job.AtMS)+job.TimeoutMS <= now.UnixMilli()
}

func (r *jobReader) Close() error {
	r.cancel()
	r.group.Wait()
	return nil
}

// jobCheckInterval is how often the tap checks for timeouts. The roles that process jobs also check at this interval
// whether the jobs have ended in the meantime, so that they can cancel that work.
const jobCheckInterval = 100 * time.Millisecond
