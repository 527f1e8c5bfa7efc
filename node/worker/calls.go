package worker

import (
	"sync"
	"sync/atomic"

	"weir/internal/base/answer"
	"weir/stream"
)

// failuresMax is how many failed calls a role knows: as many as one sender keeps records. Beyond that it undercounts repeated calls.
const failuresMax = 4096

// callCounter counts the calls of a role. Its zero value is ready, and safe for concurrent use.
type callCounter struct {
	made, repeated, remembered atomic.Uint64
	anyFailed                  atomic.Bool

	mu       sync.Mutex
	failures map[callID]bool // A record that is told to come later keeps its attempt, so nothing else says that it was here.
}

// callID names a record, or a part of it that has a call of its own.
type callID struct {
	record stream.ID
	part   string
}

// count notes so many calls for a record, or for a part of it.
func (c *callCounter) count(r *stream.Record, part string, calls uint64) {
	c.made.Add(calls)
	if r.Repeated || c.hasFailed(callID{r.ID, part}) {
		c.repeated.Add(calls)
	}
}

// countLines notes a call for each line of a body, which is that of r or a part of it.
func (c *callCounter) countLines(r *stream.Record, body []byte) {
	if r.IsFile() {
		c.count(r, "", 1)
	} else {
		c.count(r, "", max(stream.Lines(body), 1))
	}
}

// fail notes that a call has failed.
func (c *callCounter) fail(r *stream.Record, part string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failures == nil || len(c.failures) == failuresMax {
		c.failures = make(map[callID]bool)
	}
	c.failures[callID{r.ID, part}] = true
	c.anyFailed.Store(true)
}

func (c *callCounter) hasFailed(id callID) bool {
	if !c.anyFailed.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failures[id]
}

// Calls returns the counts since the handler was made.
func (p *program) Calls() answer.Calls {
	repeated := p.calls.repeated.Load() // It is read first, so that it never exceeds Made.
	return answer.Calls{Made: p.calls.made.Load(), Repeated: repeated, Remembered: p.calls.remembered.Load()}
}

// Calls returns the counts since the handler was made.
func (h *poster) Calls() answer.Calls { return h.limits.Calls() }
