package worker

import (
	"sync"
	"sync/atomic"

	"weir/internal/responsecache"
	"weir/stream"
)

// maxTrackedFailures is how many records of failed groups a role remembers: as many as one sender keeps.
const maxTrackedFailures = 4096

// callCounter counts the calls of a role. Repeated ones are counted through stream.Record.Calls. The zero value is ready, and safe for
// concurrent use.
type callCounter struct {
	made, cached atomic.Uint64
	anyFailed    atomic.Bool // lets hasFailed skip the lock until the first failure

	mu sync.Mutex
	// failed is the set of calls that have failed, protected by mu. It is needed because a record that is asked to
	// retry later keeps its attempt number, so nothing else shows that it was tried before.
	failed map[stream.ID]bool
}

// addCalls counts calls for a record. again says that their lines have already had a call in this attempt.
func (c *callCounter) addCalls(r *stream.Record, calls uint64, again bool) {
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

// recordFailure records that the group of a record has failed.
func (c *callCounter) recordFailure(id stream.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed == nil || len(c.failed) == maxTrackedFailures {
		c.failed = make(map[stream.ID]bool)
	}
	c.failed[id] = true
	c.anyFailed.Store(true)
}

func (c *callCounter) hasFailed(id stream.ID) bool {
	if !c.anyFailed.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed[id]
}

// A process of mode line works on one line at a time, so the lines that wait in its pipe have had no call yet. The first line of a record
// counts when the process reaches it, and the others when the record is answered or the process has ended. A batcher counts for itself.

// countAnswered counts the other lines of the record at index at, and the first line of the next one. Only read calls it.
func (d *lineProtocol) countAnswered(j *task, at int) {
	r := &j.records[at]
	d.counted += int(stream.Lines(r.Body))
	if d.handler.batched {
		return
	}
	if calls := callsFor(r, r.Body); calls > 1 {
		d.pool.calls.addCalls(r, calls-1, false)
	}
	if at+1 < j.end {
		d.pool.calls.addCalls(&j.records[at+1], 1, false)
	}
}

// countUnfinished counts the lines that an ended process has begun of its last job: the answered ones, and the next. A process that has
// ended normally after its input was closed may have skipped answers, so all its lines count. The caller holds mu.
func (d *lineProtocol) countUnfinished(j *task) {
	lines := d.linesSent - d.counted
	if ps := d.cmd.ProcessState; !d.draining || ps == nil || !ps.Success() {
		lines = min(lines, d.linesAnswered-d.counted+1)
	}
	current := j.next + d.recordsDone
	for i := current; i < j.end && lines > 0 && !d.handler.batched; i++ {
		r := &j.records[i]
		calls := min(callsFor(r, r.Body), uint64(lines))
		if i == current {
			calls--
		}
		d.pool.calls.addCalls(r, calls, false)
		lines -= int(stream.Lines(r.Body))
	}
}

// Calls returns the counts since the handler was created.
func (p *program) Calls() responsecache.Calls {
	return responsecache.Calls{Made: p.calls.made.Load(), Remembered: p.calls.cached.Load()}
}

// Calls returns the counts since the handler was created.
func (h *httpHandler) Calls() responsecache.Calls { return h.settings.Calls() }
