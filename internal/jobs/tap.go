package jobs

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/stream"
)

// Tap is a shared tap that reads the jobs of a pipeline, in the order in which they leave the backlog.
type Tap struct {
	log      Log
	pipeline string
}

// In returns the tap as it reads the jobs of a pipeline. The zero value only says that a role is such a tap.
func (*Tap) In(log Log, pipeline string) stream.Tap { return &Tap{log, pipeline} }

// Shared says that all nodes of the role see the same jobs.
func (t *Tap) Shared() bool { return true }

// Partitions returns the one that there is.
func (t *Tap) Partitions(context.Context) ([]string, error) { return []string{partition}, nil }

// Open reads the jobs after a position, which is the number of a job.
func (t *Tap) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	if len(after) != 0 && len(after) != 8 {
		return nil, stream.ErrReset
	}
	running, cancel := context.WithCancel(context.Background())
	r := &reader{tap: t, last: t.jobs().Base(), cancel: cancel, some: make(chan struct{}, 1)}
	if len(after) > 0 {
		r.last = binary.BigEndian.Uint64(after)
	}
	r.sent.Store(r.last)
	r.group.Go(func() { r.tellEnded(running) })   // ended by Close
	r.group.Go(func() { r.releaseLoop(running) }) // likewise
	return r, nil
}

// Again reads the jobs from the first one on: the log is the input that it was. Without Again the runner would compare the inputs by an
// Open behind the first job, and that says that this job has ended.
func (t *Tap) Again(ctx context.Context, partition string, _ stream.Position) (stream.Reader, error) {
	return t.Open(ctx, partition, nil)
}

// jobs returns the jobs of the pipeline.
func (t *Tap) jobs() *consensus.Jobs {
	if p, _ := t.log.State().Pipeline(t.pipeline); p.Jobs != nil {
		return p.Jobs
	}
	return new(consensus.Jobs)
}

// reader reads the jobs.
type reader struct {
	tap      *Tap
	last     uint64 // the number of the job that was read last
	position [8]byte
	cancel   context.CancelFunc
	group    sync.WaitGroup
	some     chan struct{} // a flag: there are ends to tell

	sent   atomic.Uint64 // the number of the last job that the outlet has taken
	acked  atomic.Uint64 // jobs so far
	untold atomic.Int64  // jobs that are acked, while the log does not know it

	mu    sync.Mutex
	ended []uint64 // jobs whose records are all acked
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	r.sent.Store(r.last)
	for {
		changed := r.tap.log.Moved()
		jobs := r.tap.jobs()
		switch job := jobs.OpenAt(r.last + 1); {
		case job != nil && overdue(job, time.Now()):
			wait.Notify(r.some) // It must end first: a job that is stepped over counts as done.
		case r.last < jobs.Last:
			r.last++
			binary.BigEndian.PutUint64(r.position[:], r.last)
			if job == nil { // it has ended
				return stream.Out{}, r.position[:], stream.ErrGone
			}
			header := map[string]string{HeaderJob: job.ID, headerNumber: strconv.FormatUint(job.Number, 10)}
			if job.AllowPartial {
				header[stream.HeaderPartial] = "true"
			}
			return stream.Out{Body: job.Doc, Header: header}, r.position[:], nil
		}
		fed := stream.Starved(ctx)
		_ = wait.For(ctx, changed)
		fed()
		if ctx.Err() != nil {
			return stream.Out{}, nil, context.Cause(ctx)
		}
	}
}

// Done notes that all that came of a job is acked.
func (r *reader) Done(p stream.Position, _ error) {
	r.untold.Add(1)
	r.acked.Add(1)
	r.mu.Lock()
	r.ended = append(r.ended, binary.BigEndian.Uint64(p))
	r.mu.Unlock()
	wait.Notify(r.some)
}

// tellEnded brings the ends of jobs to the log, many in one command, until ctx is done.
func (r *reader) tellEnded(ctx context.Context) {
	for look := time.Tick(lookEvery); ; {
		select {
		case <-r.some:
		case <-look:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		ended := r.ended
		r.ended = nil
		r.mu.Unlock()
		slices.Sort(ended)
		if err := tell(ctx, r.tap.log, r.tap.pipeline, r.ends(ended, time.Now())); err != nil {
			return
		}
		r.untold.Add(-int64(len(ended)))
	}
}

// ends returns the ends of the jobs that are done, sorted by number, and of those that have taken too long. Others were acked, and the
// node that read them died before it said so.
func (r *reader) ends(done []uint64, now time.Time) (news []consensus.News) {
	p, _ := r.tap.log.State().Pipeline(r.tap.pipeline)
	acked := uint64(0)
	for _, c := range p.Claims {
		if c.Partition == partition && c.Next > 0 && len(c.Position) == 8 {
			acked = binary.BigEndian.Uint64(c.Position)
		}
	}
	for _, job := range r.tap.jobs().Open {
		_, ended := slices.BinarySearch(done, job.Number)
		switch {
		case ended || job.Number <= acked:
			news = append(news, consensus.News{Number: job.Number, Ended: consensus.JobDone, AtMS: now.UnixMilli()})
		case overdue(job, now):
			news = append(news, consensus.News{Number: job.Number, Ended: consensus.JobTimedOut, AtMS: now.UnixMilli()})
		}
	}
	return news
}

// overdue reports whether the timeout of a job has passed.
func overdue(job *consensus.Job, now time.Time) bool {
	return job.TimeoutMS > 0 && max(job.AcceptedMS, job.AtMS)+job.TimeoutMS <= now.UnixMilli()
}

func (r *reader) Close() error {
	r.cancel()
	r.group.Wait()
	return nil
}

// lookEvery is how often a tap looks for jobs that have taken too long.
const lookEvery = 100 * time.Millisecond
