package worker

import (
	"bytes"
	"sync"
	"sync/atomic"

	"weir/internal/responsecache"
	"weir/stream"
)

// maxTrackedFailures limits the size of callCounter.inFailedGroup, and equals the number of records that one sender
// retains. When the set is full, it is cleared.
const maxTrackedFailures = 4096

// callCounter counts a role's calls to its program or endpoint, so that users can see what a run has cost: calls made,
// and calls saved by the response cache. A call is the processing of one line, or of one file.
//
// Each call is also added to the record's own counter, stream.Record.Calls, from which package stream works out how
// many calls were repeats of earlier work. The zero value is ready to use, and safe for concurrent use.
type callCounter struct {
	made, cacheHits atomic.Uint64
	anyFailed       atomic.Bool // lets wasInFailedGroup skip the lock until the first failure

	mu sync.Mutex
	// inFailedGroup holds the IDs of documents that were sent to the program together, as a group that then failed. Each
	// must be retried alone, and the calls of that retry are repeats. The retry does not increase the record's attempt
	// number, so only this set shows that the record was tried before. In mode frame, the set holds the records whose
	// process has died. Protected by mu.
	inFailedGroup map[stream.ID]bool
}

// addCalls counts calls for a record. isRepeat means that their lines have already had a call in this attempt.
func (c *callCounter) addCalls(r *stream.Record, calls uint64, isRepeat bool) {
	c.made.Add(calls)
	if isRepeat {
		r.Calls.AddRepeated(calls)
	} else {
		r.Calls.Add(calls)
	}
}

// callsForBody returns the number of calls that body takes, which is r's body or a slice of it. Each line counts as one
// call, and so does a file or a document.
func callsForBody(r *stream.Record, body []byte) uint64 {
	if r.IsIndivisible() {
		return 1
	}
	return stream.Lines(body)
}

// markGroupFailed marks a record as a member of a group that has failed.
func (c *callCounter) markGroupFailed(id stream.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inFailedGroup == nil || len(c.inFailedGroup) == maxTrackedFailures {
		c.inFailedGroup = make(map[stream.ID]bool)
	}
	c.inFailedGroup[id] = true
	c.anyFailed.Store(true)
}

func (c *callCounter) wasInFailedGroup(id stream.ID) bool {
	if !c.anyFailed.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inFailedGroup[id]
}

// The next two methods count the calls of a long-running program in "mode: line", with which lineProtocol exchanges one
// response for each line. The process is given a task at a time: the consecutive records t.records[t.next:t.end].
//
// The lines that are still waiting in the pipe of the process do not count as calls yet.
// The first line of a record is counted when the process reaches it. The other lines are counted when the record's
// response is complete, or when the process has exited. A role with the "batch" setting counts its lines when it sends
// a batch instead, so the two methods count no calls for it.

// countFinishedRecord is called when the record at index has its response. It counts the remaining lines of that
// record, and the first line of the next one. Only the goroutine that reads the responses calls it.
func (p *lineProtocol) countFinishedRecord(t *task, index int) {
	r := &t.records[index]
	p.linesCounted += int(stream.Lines(r.Body))
	if p.handler.batched {
		return
	}
	if calls := callsForBody(r, r.Body); calls > 1 {
		p.pool.calls.addCalls(r, calls-1, false) // false: these are not repeated calls
	}
	if index+1 < t.end {
		p.pool.calls.addCalls(&t.records[index+1], 1, false)
	}
}

// countUnfinishedTask is called when a process has exited in the middle of task t. It counts the lines that the process
// had read, because a concurrent program may have started all of them. A sequential program has started only those with
// a response and the next one, unless it skipped some and exited successfully after its stdin was closed. The caller
// must hold pooledProcess.mu.
func (p *lineProtocol) countUnfinishedTask(t *task) {
	current := t.next + p.recordsDone
	unreadBytes := 0
	if stdin := p.cmd.watchedStdin; stdin != nil { // nil if the process has not started
		unreadBytes = int(stdin.written.Load() - p.cmd.stdinBytesRead)
	}
	lines := linesRead(t.records[min(current, t.end):t.end], p.linesSent-p.linesCounted, unreadBytes)
	if ps := p.cmd.ProcessState; p.handler.isSequential.Load() && !(p.closingStdin && ps != nil && ps.Success()) {
		lines = min(lines, p.linesAnswered-p.linesCounted+1)
	}
	for i := current; i < t.end && lines > 0 && !p.handler.batched; i++ {
		r := &t.records[i]
		calls := min(callsForBody(r, r.Body), uint64(lines))
		if i == current {
			calls-- // its first line was counted when the process reached it
		}
		p.pool.calls.addCalls(r, calls, false)
		lines -= int(stream.Lines(r.Body))
	}
}

// linesRead returns how many lines a process has begun to read, if it was sent that many lines of records, and left
// unreadBytes in its pipe.
func linesRead(records []stream.Record, sent, unreadBytes int) int {
	var sizes []int
	for i := range records {
		for line := range bytes.SplitSeq(records[i].Body, newline) {
			sizes = append(sizes, len(line)+len(newline))
		}
	}
	lines := min(sent, len(sizes))
	for ; lines > 0 && unreadBytes >= sizes[lines-1]; lines-- {
		unreadBytes -= sizes[lines-1]
	}
	return lines
}

// Calls returns how many calls were made, and how many the response cache saved, since the handler was created.
func (p *program) Calls() responsecache.Calls {
	return responsecache.Calls{Made: p.calls.made.Load(), Remembered: p.calls.cacheHits.Load()}
}

// Calls returns the same counts for a role that calls an HTTP endpoint.
func (h *httpHandler) Calls() responsecache.Calls { return h.limits.Calls() }
