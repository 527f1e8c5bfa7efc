package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/stream"
)

// child is one process of a program that stays. One goroutine of os/exec takes jobs and writes them (write), another
// reads the answers and emits them (the dialect's read). With only one, both pipes could fill, and we would wait for the
// program while it waits for us.
type child struct {
	s     *resident
	d     dialect
	keyed <-chan job // the jobs that no other process may take
	began time.Time
	kill  context.CancelCauseFunc
	cmd   *process
	errs  *tail
	last  bool          // if it ends before the role's first answer, no other is started
	room  chan struct{} // length 1, a flag: something was answered
	ended chan struct{} // closed when the dialect's read returns
	hears atomic.Bool   // said is not empty
	next  *job          // of write, then run's caller's: taken, and nothing of it written

	edition uint64 // of the role's files when it began

	mu       sync.Mutex
	stdin    io.Writer // nil until the process has started
	sent     []job     // oldest first; of each, some record is not answered
	count    uint64    // of jobs
	cost     int       // of sent
	said     errLines  // stderr, of the oldest record
	timer    *time.Timer
	limit    time.Duration // that it was set to
	left     int           // parts of limit, as guard has them
	emitting bool          // an output waits for credit: the process is not to blame for that
	closing  bool          // the timer is for the process to end, not for an answer
	over     bool          // its input ends, to learn whether it has more answers
	useful   bool          // it has answered something
	finished bool          // it has finished a job
}

func newChild(s *resident) *child {
	c := &child{s: s, began: time.Now(), errs: new(tail), room: make(chan struct{}, 1), ended: make(chan struct{})}
	c.said.max = s.outputMax
	c.edition = s.edition.Load()
	c.d = s.speak(c)
	return c
}

// run starts the process with its first job, and returns why it ended; nil: we ended its input, and it gave all answers.
// Then no job is left but next.
func (c *child) run(ctx context.Context, first job) error {
	life, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	cmd := c.s.command(life)
	c.kill, c.cmd = kill, cmd // before the timer, which reads them
	c.timer = time.AfterFunc(never, c.late)
	defer c.timer.Stop()
	first = c.add(first)

	lease := pipes.Take()
	defer lease.Release()
	cmd.Stdin = writing(func(w io.Writer) {
		lease.Grow(w, pipes.Size)
		c.write(ctx, w, first)
	})
	cmd.Stdout = reading(func(r io.Reader) {
		defer c.close() // it has to end now
		defer close(c.ended)
		lease.Grow(r, pipes.Size)
		answers, err := pipereader.New(r.(pipereader.Pipe), c.s.grace/looks, c.outlasted())
		if err != nil {
			kill(stream.Retry(0, fmt.Errorf("read the output of %s: %w", c.s.name, err)))
			return
		}
		defer answers.Close()
		c.d.read(ctx, answers)
	})
	cmd.Stderr = c.errs
	c.errs.begin(c.s.stderr, c.hear)
	if err := c.s.startWatched(cmd); err != nil {
		c.abandon(err)
		return err
	}
	stop := context.AfterFunc(ctx, c.close)
	_ = c.s.wait(life, cmd) // the outcome has better words
	stop()
	c.errs.end()
	err := c.outcome(ctx, life, cmd.ProcessState)
	if c.last && ctx.Err() == nil && !c.s.proven.Load() {
		err = unusable(fmt.Errorf("%w; it was started again and again and never answered: try it by hand", err))
	}
	c.abandon(cmd.failure(err))
	return err
}

// outlasted returns a function that reports whether the process ended more than a grace ago. Then what it left behind holds its output.
func (c *child) outlasted() func() bool {
	var ended time.Time
	return func() bool {
		if ended.IsZero() && c.cmd.exited() {
			ended = time.Now()
		}
		return !ended.IsZero() && time.Since(ended) >= c.s.grace
	}
}

// write writes job after job until ctx is done or the process has ended; the program's input ends
// with it.
func (c *child) write(ctx context.Context, w io.Writer, j job) {
	c.mu.Lock()
	c.stdin = w
	c.mu.Unlock()
	c.s.inputs.Store(w, nil)
	defer c.s.inputs.Delete(w)
	for c.d.put(ctx, w, j) && c.await(ctx, func() bool { return c.cost == 0 || !c.s.alone && c.cost < windowBytes }) {
		select {
		case j = <-c.s.jobs:
		case j = <-c.keyed:
		case <-c.ended:
			return
		case <-ctx.Done():
			return
		}
		if j.next == 0 && c.edition != c.s.edition.Load() { // The rest of a batch stays with its process.
			c.next = &j
			c.retire(ctx)
			return
		}
		if !c.await(ctx, func() bool { return c.cost == 0 || c.cost+j.cost <= windowBytes }) {
			c.next = &j
			return
		}
		j = c.add(j)
	}
}

// retire waits for the answers that are due. Then the process has to end with its input.
func (c *child) retire(ctx context.Context) {
	if c.await(ctx, func() bool { return c.cost == 0 }) {
		c.mu.Lock()
		c.over = true
		c.mu.Unlock()
		c.close()
	}
}

// await waits until cond, which is called under mu, holds; false: there is no process for it.
func (c *child) await(ctx context.Context, cond func() bool) bool {
	for {
		c.mu.Lock()
		ok, over := cond(), c.over
		c.mu.Unlock()
		if ok || over {
			return !over
		}
		select {
		case <-c.room:
		case <-c.ended:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// add takes a job into the window and gives it its id. Frames are answered in any order, so each is a job of its own there, with the next id.
func (c *child) add(j job) job {
	c.mu.Lock()
	defer c.mu.Unlock()
	j.id = c.count + 1
	c.cost += j.cost
	rest := j
	for ; !c.s.alone && rest.next < rest.to-1; rest.next++ {
		one := rest
		one.to, one.cost = one.next+1, c.s.cost(one.record())
		j.done.Add(1)
		c.sent = append(c.sent, one)
		rest.id, rest.cost = rest.id+1, rest.cost-one.cost
	}
	c.sent = append(c.sent, rest)
	c.count = rest.id
	return j
}

// remove takes the answered job i off the window; under mu.
func (c *child) remove(i int) {
	if !c.finished {
		c.finished = true
		c.s.answering.Add(1)
	}
	c.cost -= c.sent[i].cost
	c.sent[i].done.Done()
	c.said.max = c.s.outputMax
	c.sent = slices.Delete(c.sent, i, i+1)
	wait.Notify(c.room)
}

// hear keeps a line of stderr for the oldest record of the process, or for its next one.
func (c *child) hear(line []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.said.add(line)
	c.hears.Store(true)
}

// heard returns the lines of stderr since the last call. It is called when the oldest record is answered.
func (c *child) heard() errLines {
	if !c.hears.Swap(false) {
		return errLines{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	said := c.said
	c.said = errLines{max: said.max - len(said.text)} // until a job ends
	return said
}

// wait restarts the timer of the process; under mu.
func (c *child) wait(limit time.Duration) {
	if !c.closing {
		c.set(limit)
	}
}

// set starts the timer of the process; under mu. The time is counted in parts, and a late timer counts as one part: where our
// process stood still, on a busy or a paused machine, the program did too.
func (c *child) set(limit time.Duration) {
	c.limit, c.left = limit, looks
	c.timer.Reset(limit / looks)
}

// never is a time that no process lives to see.
const never = time.Duration(1<<63 - 1)

// close gives the process time to end by itself.
func (c *child) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closing {
		c.closing = true
		c.set(c.s.grace)
	}
}

// late kills the process when its timer is up, unless we were the ones to act.
func (c *child) late() {
	c.mu.Lock()
	var err error
	switch {
	case c.left > 1:
		c.left--
		c.timer.Reset(c.limit / looks)
	case c.cmd.exited(): // what it left behind holds its pipes, until the grace is over
	case c.closing:
		err = fmt.Errorf("%s: closed its output, and was killed as it did not end", c.s.name)
	case c.emitting:
		c.set(c.s.deadline)
	default:
		err = c.d.late()
	}
	c.mu.Unlock()
	if err != nil {
		c.kill(err)
	}
}

// outcome says why the process ended.
func (c *child) outcome(ctx, life context.Context, ps *os.ProcessState) error {
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", c.s.name, context.Cause(ctx))
	case life.Err() != nil:
		return context.Cause(life)
	}
	err := c.d.ended()
	switch {
	case c.over && err == nil:
		return nil
	case c.over && ps.ExitCode() != 0:
		return fmt.Errorf("%w (%w)", err, c.s.exitError(ps, c.errs))
	case ps.ExitCode() != 0:
		return c.s.exitError(ps, c.errs)
	case err != nil:
		return err
	}
	return fmt.Errorf("%s: exit 0", c.s.name)
}

// meant reports whether a process that exits 65 can only mean the one record of this job. A block comes again first, and
// then line by line.
func (j *job) meant() bool {
	r := j.record()
	return j.to == j.next+1 && (r.Attempt > 1 || !bytes.Contains(r.Body, newline))
}

// abandon nacks the records without an answer. If these were blamed before, or will be bisected, the next process starts at once.
func (c *child) abandon(err error) {
	c.mu.Lock()
	left := c.sent
	c.sent = nil
	if d, ok := c.d.(*lineChild); ok && len(left) > 0 {
		d.countUnfinished(&left[0])
	}
	c.useful = c.useful || len(left) > 0 && (left[0].record().Attempt > 1 || c.s.batched)
	c.mu.Unlock()
	if exit, ok := errors.AsType[*ExitError](err); ok && exit.Code == exitData && len(left) == 1 && left[0].meant() {
		err = stream.Poison(err)
	}
	for _, j := range left {
		j.nack(err)
	}
}
