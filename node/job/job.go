// Package job reads the jobs of a pipeline out of the log, and brings their results back there. So the tap and the sink of such a pipeline
// are ordinary ones, and all between them is as for any record.
package job

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/stream"
	"weir/topology"
)

// Headers of the records of a job.
const (
	HeaderJob    = "weir-job"            // its ID
	headerNumber = HeaderJob + "-number" // of its attempt
	headerStep   = HeaderJob + "-step-"  // and a role: when the record passed the role, and on which node
)

// partition is the only one: a sink writes records of one partition at a time, and each Write waits for the log.
const partition = "jobs"

// Log is what the package needs of the cluster's log.
type Log interface {
	State() *consensus.State
	Moved() <-chan struct{}
	Propose(context.Context, consensus.Command) error
}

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
			wait.Raise(r.some) // It must end first: a job that is stepped over counts as done.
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
		select {
		case <-changed:
		case <-ctx.Done():
		}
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
	wait.Raise(r.some)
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

// idStride is how far apart the IDs of the results of one record are. It is 2^64 over the golden ratio, so they are far from the IDs
// of other records too.
const idStride = 0x9e3779b97f4a7c15

// Sink brings results to the log.
type Sink struct {
	log      Log
	pipeline string
}

// In returns the sink as it gets the results of a pipeline. The zero value only says that a role is such a sink.
func (*Sink) In(log Log, pipeline string) *Sink { return &Sink{log, pipeline} }

// Load returns nothing: the log knows a result that comes again.
func (s *Sink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write returns when the results are committed. Each JSON value of a record is a result. A record with anything else, or one that is
// too large, is a Poison.
func (s *Sink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	var news []consensus.News
	for _, r := range rs {
		number := NumberOf(&r)
		switch {
		case number == 0:
			return stream.Poison(errors.New("the record is of no job: hand on the headers of the record that it comes from"))
		case len(r.Body) > consensus.JobBytesMax:
			return stream.Poison(fmt.Errorf("the result has %d bytes, at most %d are allowed: keep it in a file or a store, and give its place",
				len(r.Body), consensus.JobBytesMax))
		case !utf8.Valid(r.Body):
			return stream.Poison(errors.New("the result is no JSON, since it is not UTF-8" + jsonl.Hint(r.Body)))
		}
		values, ok := jsonl.Values(r.Body)
		if !ok {
			return stream.Poison(fmt.Errorf("the result is no JSON: %.80q%s", r.Body, jsonl.Hint(r.Body)))
		}
		steps, role := stepsOf(&r), ""
		if len(steps) > 0 {
			role = steps[len(steps)-1].Role
		}
		first := len(news)
		for i, value := range values {
			news = append(news, consensus.News{Number: number, Result: &consensus.JobResult{ID: r.ID.Path + uint64(i)*idStride, Body: value, Role: role}})
		}
		if len(values) == 0 {
			news = append(news, consensus.News{Number: number})
		}
		news[first].Steps = steps
	}
	return tell(ctx, s.log, s.pipeline, news)
}

// Close does nothing.
func (s *Sink) Close() error { return nil }

// NumberOf returns the number of a record's job; 0: it is of none.
func NumberOf(r *stream.Record) uint64 {
	n, _ := strconv.ParseUint(r.Header[headerNumber], 10, 64)
	return n
}

// numberByID returns the number of a record's job by the ID of its root; 0: it is of none. The tap makes one root for each number. A merge
// that got nothing from any branch has no headers, but this ID.
func numberByID(p consensus.Pipeline, id stream.ID) uint64 {
	for _, r := range p.Whole().Roles {
		if r.Jobs == nil || id.Source != stream.SourceID(p.Name, r.Name, partition) {
			continue
		}
		if c, known := p.Claim(r.Name, partition); known && c.Gen != id.Gen && p.Jobs.Base() > 0 {
			return p.Jobs.Base() // the record is of an earlier series, and no job has this number
		}
		return p.Jobs.Base() + id.Seq + 1
	}
	return 0
}

// over reports whether a job has ended. A node may not know the newest jobs yet.
func over(jobs *consensus.Jobs, number uint64) bool {
	return number > 0 && jobs != nil && number <= jobs.Last && jobs.OpenAt(number) == nil
}

// Failed returns a function that keeps dead letters as next does, and notes the failure of their jobs. Without next, or without a node
// that has a disk, the failure is all that is kept. Nothing is kept of a job that has ended.
func Failed(log Log, node string, next func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	return func(ctx context.Context, l stream.Letter) error {
		p, _ := log.State().Pipeline(l.Pipeline)
		number := cmp.Or(NumberOf(&l.Record), numberByID(p, l.Record.ID))
		if number == 0 && next == nil {
			return fmt.Errorf("%s, and nobody keeps dead letters", l.Reason)
		}
		if over(p.Jobs, number) {
			return nil
		}
		if number > 0 {
			f := consensus.JobFailure{Role: l.Role, Node: node, Attempts: l.Record.Attempt, Reason: cut(l.Reason), Stderr: cut(l.Stderr)}
			if err := tell(ctx, log, l.Pipeline, []consensus.News{{Number: number, Failure: &f, Steps: stepsOf(&l.Record)}}); err != nil {
				return err
			}
		}
		if next == nil || number > 0 && !slices.ContainsFunc(log.State().Roster, func(n topology.Node) bool { return n.Disk }) {
			return nil
		}
		return next(ctx, l)
	}
}

// cut returns the end of a text, which says most.
func cut(text string) string { return text[max(0, len(text)-reasonMax):] }

// reasonMax is how many bytes of a reason the log keeps, and of what a program wrote to stderr.
const reasonMax = 2 << 10
