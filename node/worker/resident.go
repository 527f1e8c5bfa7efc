package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/node/pipes"
	"weir/stream"
)

// Times of a program that stays.
const (
	// DeadlineDefault is how long a program that stays may be silent about its oldest record.
	DeadlineDefault = 30 * time.Second
	// backoffMin and backoffMax are the waits between two starts of a program that ends by
	// itself; they double, and begin anew after healthy. As long as no process of the
	// role has answered they end above probeTime: six starts, two to three seconds.
	backoffMin = 100 * time.Millisecond
	backoffMax = 30 * time.Second
	healthy    = 60 * time.Second
)

// How much a process has without an answer at most, except one record that is larger.
const (
	// WindowRecords is in records: what a program may read ahead of its answers.
	WindowRecords = 64
	// windowBytes is in bytes: what its pipe holds, so that the next records are there when it
	// comes back from one.
	windowBytes = pipes.Size
)

// resident is the handler of a program that stays. Its processes live in Run, which may be called
// again.
type resident struct {
	*program
	log        *slog.Logger
	procs      int
	jobRecords int  // the most of a job; 0 = any number
	alone      bool // a process has one job at a time
	batched    bool // a process is told where each batch ends
	speak      func(*child) dialect
	proven     atomic.Bool // it has answered
	miscounted atomic.Bool // It has left a line of mode line unanswered, or answered one twice.
	blocks     atomic.Bool // Between two jobs of mode line it waits in a read of its input, so any other wait is work on a line.
	jobs       chan job    // unbuffered: a process takes one when it has room
	keyed      []chan job  // likewise, for each process the jobs of its keys

	probed  atomic.Bool            // the last batch was a probe, so the senders pace the restarts
	inputs  sync.Map               // its keys are the pipes to the processes that run
	resting atomic.Int32           // processes that are to be started again, but not yet
	why     atomic.Pointer[string] // why the last of them ended

	answering atomic.Uint64 // So many processes have answered, and so have read their files.
	edition   atomic.Uint64 // A process that began with an earlier one gets no further line: see editions.
}

func newResident(p *program) *resident {
	s := &resident{program: p, log: p.stderr.log, procs: cap(p.slots), jobs: make(chan job)}
	for range s.procs {
		s.keyed = append(s.keyed, make(chan job))
	}
	return s
}

// dialect is how one process is spoken to. put and read are called by a goroutine each.
type dialect interface {
	// put writes a job; false: nothing more can be written.
	put(ctx context.Context, w io.Writer, j job) bool
	// read reads answers until the program has ended its output, or does what it may not.
	read(ctx context.Context, r *pipereader.Reader)
	// late says, under the child's mu and as its timer is up, why the process is to be killed; nil:
	// it is not, and the timer is set anew where it must be.
	late() error
	// ended says why a process that exited with 0 should not have; nil: it might.
	ended() error
}

// job is records that one process is to answer, next those from next on.
type job struct {
	batch   batch
	records []stream.Record
	next    int
	to      int
	id      uint64 // of the jobs of a process, from 1
	cost    int    // of the window, in bytes
	done    *sync.WaitGroup
}

// record is the next to be answered.
func (j *job) record() *stream.Record { return &j.records[j.next] }

// nack ends a job, or nil, that is not answered, or not all of it.
func (j *job) nack(err error) {
	if j == nil {
		return
	}
	for i := j.next; i < j.to; i++ {
		j.batch.Nack(i, err)
	}
	j.done.Done()
}

// batch is what of a stream.Batch answers go to.
type batch interface {
	To(i int) stream.Emitter
	Nack(i int, err error)
}

// Handle returns when each record is answered, or nacked with the end of its process.
func (s *resident) Handle(ctx context.Context, b *stream.Batch) error {
	s.probed.Store(b.Probe())
	return s.handle(ctx, b.Records, b)
}

// TakesGroups reports whether a process works on other records while one waits for its answer.
func (s *resident) TakesGroups() bool { return !s.alone }

// submit puts records into one queue, and returns when they are answered or nacked.
func (s *resident) submit(ctx context.Context, queue chan<- job, records []stream.Record, b batch) error {
	var done sync.WaitGroup
	defer done.Wait() // the records are lent until we return
	for from := 0; from < len(records); {
		j := job{batch: b, records: records, next: from, to: from, done: &done}
		for j.to < len(records) && (s.jobRecords == 0 || j.to-from < s.jobRecords) {
			cost := s.cost(&records[j.to])
			if j.to > from && j.cost+cost > windowBytes {
				break
			}
			j.cost += cost
			j.to++
		}
		done.Add(1)
		select {
		case queue <- j:
		case <-ctx.Done():
			done.Done()
			return context.Cause(ctx)
		}
		if s.alone { // lineChild counts the other lines as the process reaches them.
			s.calls.count(&records[from], 1, false)
			from = j.to
		}
		for ; from < j.to; from++ {
			s.calls.count(&records[from], callsFor(&records[from], records[from].Body), false)
		}
	}
	return nil
}

// cost is how much of the window a record takes. A record that was blamed before takes all of it: if it ends the process
// again, no other record is blamed.
func (s *resident) cost(r *stream.Record) int {
	least := windowBytes / WindowRecords
	switch {
	case r.Attempt > 1:
		return windowBytes
	case s.alone:
		least = 0
	}
	return min(max(len(r.Body)+1, least), windowBytes)
}

// Run runs the processes that Handle gives its records to, each from the first record for it on,
// until ctx is done. Then their inputs end; what has not ended after a grace is killed.
func (s *resident) Run(ctx context.Context) error {
	var group sync.WaitGroup
	for _, keyed := range s.keyed {
		group.Go(func() { s.keep(ctx, keyed) })
	}
	group.Wait()
	return context.Cause(ctx)
}

// keep runs one process after the other, none while there is no record for it.
func (s *resident) keep(ctx context.Context, keyed <-chan job) {
	backoff := wait.Backoff{Min: backoffMin, Max: backoffMax}
	var unproven time.Time // the first process of a role that has not answered began
	var next *job          // taken by the process before
	for {
		if next == nil {
			select {
			case j := <-s.jobs:
				next = &j
			case j := <-keyed:
				next = &j
			case <-ctx.Done():
				return
			}
		}
		c := newChild(s)
		c.keyed = keyed
		if unproven.IsZero() {
			unproven = c.began
		}
		c.last = backoff.Peek() > probeTime || time.Since(unproven) > time.Duration(s.attempts)*s.deadline
		err := c.run(ctx, *next)
		next = c.next
		if _, wrong := errors.AsType[*stream.ConfigError](err); wrong || ctx.Err() != nil {
			next = s.refuse(ctx, keyed, next, err)
			if next == nil {
				return
			}
			continue
		}
		useful := c.useful && s.proven.Load()
		if time.Since(c.began) >= healthy || useful {
			backoff.Reset()
		}
		if err == nil {
			continue
		}
		if useful {
			s.log.Warn("program ended", "err", err)
			continue
		}
		half := backoff.Next() / 2
		pause := half + rand.N(half) // jitter: the processes of a role often end together
		s.log.Warn("program ended", "err", err, "again_in", pause.Round(time.Millisecond))
		if !s.rest(ctx, pause, err) {
			next.nack(context.Cause(ctx))
			return
		}
	}
}

// rest waits before a process that ended with err is started again; false: ctx is done.
func (s *resident) rest(ctx context.Context, pause time.Duration, err error) bool {
	why, _, _ := strings.Cut(err.Error(), "\n")
	s.why.Store(&why)
	s.resting.Add(1)
	defer s.resting.Add(-1)
	for ; pause > 0; pause -= backoffMin {
		if wait.Sleep(ctx, min(pause, backoffMin)) != nil {
			return false
		}
		if s.probed.Load() {
			break
		}
	}
	return true
}

// Waits says why a process of the role waits to be started again; "": none does.
func (s *resident) Waits() string {
	if s.resting.Load() == 0 {
		return ""
	}
	return *s.why.Load()
}

// refuse nacks next, and all jobs that come until ctx is done. A nack ends the pipeline once its Handle has returned, unless other nodes
// do the work. Then it returns the first probe, for a new process.
func (s *resident) refuse(ctx context.Context, keyed <-chan job, next *job, err error) (probe *job) {
	for {
		next.nack(err)
		select {
		case j := <-keyed:
			next = &j
		case j := <-s.jobs:
			next = &j
		case <-ctx.Done():
			return nil
		}
		if s.probed.Load() && health.IsLocal(err) && ctx.Err() == nil {
			return next
		}
	}
}

// A record in a program's pipe cannot be taken back. So where a role has several nodes, the inlet asks whether more are of any use.

// Hungry reports whether another process could start now.
func (p *program) Hungry() bool { return len(p.slots) < cap(p.slots) }

// Hungry reports whether some process has read all its input, or none runs. One that works on a record at a time leaves the next unread.
func (s *resident) Hungry() bool {
	running := false
	for stdin := range s.inputs.Range {
		if pipes.Unread(stdin) == 0 {
			return true
		}
		running = true
	}
	return !running
}
