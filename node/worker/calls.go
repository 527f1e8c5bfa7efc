package worker

import (
	"sync"
	"sync/atomic"

	"weir/internal/responsecache"
	"weir/stream"
)

// failuresMax is how many records of failed groups a role remembers: as many as one sender keeps.
const failuresMax = 4096

// callCounter counts the calls of a role. Repeated ones are counted through stream.Record.Calls. The zero value is ready, and safe for
// concurrent use.
type callCounter struct {
	made, remembered atomic.Uint64
	anyFailed        atomic.Bool

	mu       sync.Mutex
	failures map[stream.ID]bool // A record that is told to come later keeps its attempt, so nothing else says that it was here.
}

// count counts calls for a record. again says that their lines have already had a call in this attempt.
func (c *callCounter) count(r *stream.Record, calls uint64, again bool) {
	c.made.Add(calls)
	if again {
		r.Calls.AddRepeated(calls)
	} else {
		r.Calls.Add(calls)
	}
}

// callsFor returns the number of calls for a body, which is that of r or a part of it.
func callsFor(r *stream.Record, body []byte) uint64 {
	if r.IsFile() {
		return 1
	}
	return stream.Lines(body)
}

// fail records that the group of a record has failed.
func (c *callCounter) fail(id stream.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failures == nil || len(c.failures) == failuresMax {
		c.failures = make(map[stream.ID]bool)
	}
	c.failures[id] = true
	c.anyFailed.Store(true)
}

func (c *callCounter) hasFailed(id stream.ID) bool {
	if !c.anyFailed.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failures[id]
}

// A process of mode line works on one line at a time, so the lines that wait in its pipe have had no call yet. The first line of a record
// counts when the process reaches it, and the others when the record is answered or the process has ended. A batcher counts for itself.

// countAnswered counts the other lines of the record at index at, and the first line of the next one. Only read calls it.
func (d *lineChild) countAnswered(j *job, at int) {
	r := &j.records[at]
	d.counted += int(stream.Lines(r.Body))
	if d.l.batched {
		return
	}
	if calls := callsFor(r, r.Body); calls > 1 {
		d.s.calls.count(r, calls-1, false)
	}
	if at+1 < j.to {
		d.s.calls.count(&j.records[at+1], 1, false)
	}
}

// countUnfinished counts the lines that an ended process has begun of its last job: the answered ones, and the next. A process that has
// ended normally after its input was closed may have skipped answers, so all its lines count. The caller holds mu.
func (d *lineChild) countUnfinished(j *job) {
	lines := d.asked - d.counted
	if ps := d.cmd.ProcessState; !d.over || ps == nil || !ps.Success() {
		lines = min(lines, d.answered-d.counted+1)
	}
	current := j.next + d.at
	for i := current; i < j.to && lines > 0 && !d.l.batched; i++ {
		r := &j.records[i]
		calls := min(callsFor(r, r.Body), uint64(lines))
		if i == current {
			calls--
		}
		d.s.calls.count(r, calls, false)
		lines -= int(stream.Lines(r.Body))
	}
}

// Calls returns the counts since the handler was made.
func (p *program) Calls() answer.Calls {
	return answer.Calls{Made: p.calls.made.Load(), Remembered: p.calls.remembered.Load()}
}

// Calls returns the counts since the handler was made.
func (h *poster) Calls() answer.Calls { return h.limits.Calls() }
