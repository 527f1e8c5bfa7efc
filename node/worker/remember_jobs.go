package worker

import (
	"context"
	"sync/atomic"
	"time"

	"weir/stream"
)

// sharedJobTarget is how long a job of several lines should take. A kill loses their answers together. One line of 1 ms for each job
// leaves the process idle for a third of the time.
const sharedJobTarget = 20 * time.Millisecond

// sharedJobs lets lines that wait for a quick process of mode line join the job of the line whose turn it is.
type sharedJobs struct {
	to       *resident
	waiting  chan passenger // It is unbuffered. Who takes a line must tell it the outcome.
	lineTook atomic.Int64   // nanoseconds for each line of the last job; 0: unknown
}

// passenger is a line in the job of another.
type passenger struct {
	line     *askedLine
	answered chan bool // length 1
}

// takes reports whether a line may be in one job with others. s may be nil.
func (s *sharedJobs) takes(r *stream.Record) bool {
	return s != nil && r.KeySlot == 0 && r.Attempt == 1 && !r.IsFile()
}

// call gives the process a line, and others that wait. If the job fails, it is not known for which line, so each must come again alone.
func (s *sharedJobs) call(ctx context.Context, own *askedLine) (alone bool, err error) {
	lines := askedLines{own}
	for _, p := range s.board() {
		lines = append(lines, p.line)
		defer func() { p.answered <- err == nil }()
	}
	records := make([]stream.Record, len(lines))
	for i, l := range lines {
		records[i] = l.record
	}
	began := time.Now()
	err = s.to.handle(ctx, records, lines)
	s.lineTook.Store(int64(time.Since(began)) / int64(len(lines)))
	for _, l := range lines {
		if err == nil {
			err = l.err
		}
	}
	return len(lines) == 1, err
}

// board takes as many waiting lines as fit into a job.
func (s *sharedJobs) board() (all []passenger) {
	took := time.Duration(s.lineTook.Load())
	for took > 0 && time.Duration(len(all)+2)*took <= sharedJobTarget {
		select {
		case p := <-s.waiting:
			all = append(all, p)
		default:
			return all
		}
	}
	return all
}

// askedLines takes the answers of a process.
type askedLines []*askedLine

func (ls askedLines) To(i int) stream.Emitter { return ls[i] }

func (ls askedLines) Nack(i int, err error) { ls[i].err = err }

// callShared is callInTurn for a line that may share a job. It reports false if the line must come again alone.
func (h *rememberer) callShared(ctx context.Context, l *askedLine) (settled bool, err error) {
	p := passenger{l, make(chan bool, 1)}
	select {
	case h.shared.waiting <- p:
		return <-p.answered, nil // The job has the record until it ends.
	case <-ctx.Done():
		return true, context.Cause(ctx)
	case h.turns <- struct{}{}:
	}
	defer func() { <-h.turns }()
	if err := l.awaitCall(ctx); err != nil {
		return true, err
	}
	alone, err := h.shared.call(ctx, l)
	return alone || err == nil, err
}
