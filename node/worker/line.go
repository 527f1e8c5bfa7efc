package worker

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
	"weir/internal/base/shellcmd"
	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/stream"
)

const (
	// probeTime is how long the first answer may take once the first line was read: sed -u needs
	// milliseconds, and a person who forgot the -u should not wait.
	probeTime = 2 * time.Second
	// doubtMin is how long a program may be silent, at least, that has read all its lines. Then its input is closed, and
	// it prints the answers that it still has. That costs a new process, so the time is never less than a process
	// takes to its first answer.
	doubtMin = 100 * time.Millisecond
)

// line is a program that reads lines without end and answers each, in order, with one line.
type line struct {
	*resident
	probe    time.Duration
	restless time.Duration
	fix      string // how the program is kept from holding answers back; "" = not known

	doubt atomic.Int64 // nanoseconds: doubtMin, doubled by each process that was doubted and had answers
	start atomic.Int64 // nanoseconds that the newest process took to its first answer

	tombstones bool // these bypass the program
}

func newLine(p *program, cfg Config) *line {
	l := &line{resident: newResident(p), probe: probeTime, restless: restless, fix: shellcmd.UnbufferedHint(cfg.Exec, cfg.Sh)}
	l.alone = true
	l.tombstones = cfg.Tombstones
	l.doubt.Store(int64(doubtMin))
	if cfg.Deadline > 0 || cfg.Batch != nil { // A program that waits for a GPU sleeps, as one does that has not flushed.
		l.probe = p.deadline
	}
	l.speak = func(c *child) dialect { return &lineChild{child: c, l: l} }
	return l
}

// patience is how long a program may be silent before its input is closed: as long as a new process takes, and longer if
// earlier programs did have answers.
func (l *line) patience() time.Duration {
	return time.Duration(max(l.doubt.Load(), l.start.Load()))
}

// noAnswer says why a program may read its first line and print nothing.
func (l *line) noAnswer() error {
	if l.fix != "" {
		return fmt.Errorf("%s has read a line and not answered it for %v: run %s, so that it holds no answer back; one that does "+
			"not answer every line needs mode: each", l.name, l.probe, l.fix)
	}
	return fmt.Errorf("%s has read a line and not answered it for %v: let it flush each answer (as python3 -u does), or raise "+
		"deadline if it is slow; one that does not answer every line needs mode: each", l.name, l.probe)
}

// lineChild is the dialect of one process of a line program. Nothing in an answer says which line it answers, so a program
// that leaves one out shifts all others. Therefore a process has one job at a time, and no record of the job is done before
// there are as many answers as lines.
type lineChild struct {
	*child
	l    *line
	in   []byte       // of put: the lines of a job
	out  []byte       // of read: the answer to a record, as far as it is there
	at   int          // of read: records of the job that are answered
	told []remark     // of read: stderr of the records that are answered
	long []longAnswer // of read: answers that wait for the end of the job
	busy bool         // of read: the process does not sleep when it has answered
	ends uint64       // of read: It has given the last answer of so many jobs.

	counted int // of read: lines of all answered records

	// The child's mu guards these.
	asked    int           // lines
	answered int           // lines
	askedAt  time.Time     // It had no line to answer until then,
	before   int           // and had answered so many.
	stateful bool          // it has had a keyed record, so its input stays open however long it is silent
	whole    bool          // all lines of the job are asked
	seen     int           // lines that were answered when the timer was up last
	silent   time.Duration // since then
	unread   bool          // likewise, bytes of the first line were unread
}

// longAnswer is an answer that may take several records. The batch would hold only one of them back.
type longAnswer struct {
	at   int
	text []byte
}

// splitsDocuments reports whether an answer may be several documents, although it is one line.
func splitsDocuments(answer []byte) bool {
	i := bytes.IndexByte(answer, '\r')
	return i >= 0 && i < len(answer)-1
}

// remark is what a program wrote to stderr while it had a record.
type remark struct {
	at   int
	said errLines
}

// put writes the lines of a job. As long as no process of the role has answered a line, the first
// goes alone: the program must answer it while its input stays open, and once. A batch goes whole, behind a line with its size.
func (d *lineChild) put(ctx context.Context, w io.Writer, j job) bool {
	text := d.in[:0]
	if d.l.batched {
		text = fmt.Appendln(text, j.to-j.next)
	}
	for i := range j.records[j.next:j.to] {
		text = append(append(text, j.records[j.next+i].Body...), '\n')
	}
	if d.in = text; cap(text) > outputKeepMax {
		d.in = nil
	}
	if d.l.batched {
		d.ask(j.to-j.next, true)
		_, err := w.Write(text)
		return err == nil
	}
	if !d.l.proven.Load() {
		first := text[:bytes.IndexByte(text, '\n')+1]
		text = text[len(first):]
		d.ask(1, len(text) == 0)
		if _, err := w.Write(first); err != nil {
			return false // the process's end says more
		}
		if !d.await(ctx, d.l.proven.Load) {
			return false
		}
	}
	if len(text) == 0 {
		return true
	}
	d.ask(bytes.Count(text, newline), true)
	_, err := w.Write(text)
	return err == nil
}

// ask notes that lines are about to be written; last says that the job has no more.
func (d *lineChild) ask(lines int, last bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asked == d.answered {
		d.silent, d.askedAt, d.before = 0, time.Now(), d.answered
		d.expect()
	}
	d.asked += lines
	d.whole = last
	d.stateful = d.stateful || len(d.sent) > 0 && d.sent[0].record().KeySlot != 0
}

// responds reports whether the program is known to answer while its input is open; under mu.
func (d *lineChild) responds() bool { return d.l.proven.Load() || d.l.batched && d.answered > 0 }

// expect sets the timer for the next look at what was answered; under mu.
func (d *lineChild) expect() {
	limit := d.l.probe
	if d.responds() {
		limit = max(d.l.deadline-d.silent, time.Millisecond)
		if !d.over {
			limit = min(limit, d.l.patience())
		}
	}
	d.wait(limit)
}

func (d *lineChild) read(ctx context.Context, r *pipereader.Reader) {
	br := bufio.NewReaderSize(&pacedAnswers{Reader: r, progress: d.jobProgress}, outputMin)
	for {
		d.out = d.out[:0]
		if !d.line(br, r, d.l.outputMax) {
			return
		}
		d.mu.Lock()
		j := d.sent[0]
		d.mu.Unlock()
		at := j.next + d.at
		rec := &j.records[at]
		most := d.l.answerMax(rec)
		for range bytes.Count(rec.Body, newline) {
			if !d.line(br, r, min(len(d.out)+d.l.outputMax, most)) {
				return
			}
		}
		if at == j.to-1 {
			d.errs.catchUp()
		}
		// The batch holds the first output of a record back until the record is done, and forgets it with a nack.
		out := stream.Out{Body: d.out[:len(d.out)-1], Key: rec.Key, Header: rec.Header}
		var err error
		if len(d.out) > d.l.outputMax || splitsDocuments(out.Body) {
			d.long = append(d.long, longAnswer{at, d.out})
			d.out = nil
		} else {
			err = j.batch.To(at).Emit(ctx, out)
		}
		if err != nil {
			j.batch.Nack(at, err)
		} else if said := d.heard(); len(said.text)+said.lost > 0 {
			d.told = append(d.told, remark{at, said})
		}
		d.countAnswered(&j, at)
		if d.at++; at == j.to-1 {
			d.finish(ctx, &j)
		}
		if cap(d.out) > outputKeepMax {
			d.out = nil
		}
	}
}

// line reads one answer behind out, which may then have limit bytes; r is what br reads from.
func (d *lineChild) line(br *bufio.Reader, r *pipereader.Reader, limit int) bool {
	if _, err := br.Peek(1); err != nil {
		return false
	}
	if !d.due() {
		d.kill(&stream.ConfigError{Err: d.tooMany()}) // what it answered before is believed already
		return false
	}
	for {
		part, err := br.ReadSlice('\n')
		d.out = append(d.out, part...)
		switch {
		case len(d.out) > limit:
			d.kill(d.l.tooMuch())
			return false
		case err == nil:
			last := d.progress()
			if !last && d.l.batched { // Only a whole batch proves the program.
				return true
			}
			if !last || d.silentBehind(br, r) {
				d.l.proven.Store(true)
				wait.Notify(d.room)
				return true
			}
			err := d.tooMany()
			if !d.l.proven.Load() && d.at == 0 { // Among several lines, a bad one may be the cause.
				err = &stream.ConfigError{Err: err}
			}
			d.kill(err)
			return false
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

func (d *lineChild) tooMany() error {
	d.l.miscounted.Store(true)
	if d.l.batched {
		return fmt.Errorf("%s printed a line that nobody asked for: with batch it must read a count and then so many lines, and "+
			"answer each of these with one", d.l.name)
	}
	return fmt.Errorf("%s printed a line that nobody asked for: in mode: line it must answer each line with one; mode: each "+
		"lets it print any number", d.l.name)
}

// due reports whether a line waits for its answer.
func (d *lineChild) due() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.answered < d.asked
}

// jobProgress says how far the process is with its job.
func (d *lineChild) jobProgress() jobProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	return jobProgress{began: d.askedAt, done: d.answered - d.before, left: d.asked - d.answered}
}

// progress notes an answer, and reports whether it was the last that is due.
func (d *lineChild) progress() (last bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.answered++; d.answered == 1 {
		d.useful = true
		d.l.start.Store(int64(time.Since(d.began)))
		if d.l.batched {
			d.expect()
		}
	}
	return d.answered == d.asked
}

// finish ends a job that has as many answers as lines, and hands on what the program wrote to stderr meanwhile.
func (d *lineChild) finish(ctx context.Context, j *job) {
	for _, a := range d.long {
		if err := d.l.emitAnswers(ctx, a.text, &j.records[a.at], j.batch.To(a.at)); err != nil {
			j.batch.Nack(a.at, err)
		}
	}
	d.long = nil
	for _, t := range d.told {
		if err := d.s.handErrs(ctx, &t.said, &j.records[t.at], j.batch.To(t.at)); err != nil {
			j.batch.Nack(t.at, err)
		}
	}
	d.told, d.at = d.told[:0], 0
	d.mu.Lock()
	defer d.mu.Unlock()
	d.remove(0)
}

// late looks for answers since its last call. A program that has not read its first line may still be starting. One that
// has read it and does not sleep may work on it, or wait for a core. One that has read all lines and is silent may have left
// one out: then its input ends, and the program prints the answers that it has and exits.
func (d *lineChild) late() error {
	waiting := d.asked - d.answered
	if waiting == 0 {
		return nil
	}
	if d.silent += d.limit; d.answered != d.seen {
		d.seen, d.silent = d.answered, 0
	}
	unread := pipes.Unread(d.stdin) > 0
	switch {
	case d.responds():
		if d.silent >= d.l.deadline {
			d.l.miscounted.Store(true)
			return fmt.Errorf("%s: gave no answer for %v, with %d of its lines unanswered, and was killed: in mode: line it must "+
				"answer each; raise deadline if it is slow", d.l.name, d.l.deadline, waiting)
		}
		if !d.over && !d.stateful && d.whole && !unread && d.silent >= d.l.patience() {
			d.over = true
			wait.Notify(d.room)
		}
	case (unread || !platform.IsSleeping(d.cmd.Process.Pid)) && time.Since(d.began) < d.l.deadline, d.unread && !unread: // or it may have read just now
		d.unread = unread
	case unread:
		return unusable(fmt.Errorf("%s has not read a line for %v: raise deadline if it is "+
			"slow to start", d.l.name, d.l.deadline))
	case waiting > 1: // One line of the first batch may be the cause.
		return d.l.noAnswer()
	default:
		return unusable(d.l.noAnswer())
	}
	d.expect()
	return nil
}

func (d *lineChild) ended() error {
	waiting := d.asked - d.answered
	switch {
	case len(d.out) > 0 && !bytes.HasSuffix(d.out, newline):
		return fmt.Errorf("%s: ended in the middle of an answer", d.l.name)
	case waiting > 0 && d.over:
		d.l.miscounted.Store(true)
		return fmt.Errorf("%s: left %d of its lines without an answer: in mode: line it must answer each line with one; mode: each "+
			"lets it print any number", d.l.name, waiting)
	case waiting > 0:
		return fmt.Errorf("%s: ended with %d of its lines unanswered: in mode: line it must read until its input ends", d.l.name, waiting)
	case d.over:
		d.l.doubt.Store(2 * int64(d.l.patience()))
	}
	return nil
}
