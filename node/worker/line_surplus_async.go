package worker

import (
	"fmt"
	"sync"
	"time"

	"weir/internal/base/pipereader"
	"weir/stream"
)

// A program with an event loop, as in Node.js, looks idle even while it is working on a line. In lockstep, a warning that
// it prints would be taken for the response, and all later responses would be shifted. Only timing can reveal that:
//
//   - After a response that came much sooner than usual, the reader waits for a second line.
//   - It does the same after every shiftCheckInterval responses, to find a shift that has gone unnoticed.

const (
	// minTimedLatency is the usual latency below which a program is taken not to sleep during a line.
	minTimedLatency = time.Millisecond
	// A search for a shift takes shiftCheckLatencies times the usual latency, which slows the program by about 9 %.
	shiftCheckInterval  = 32
	shiftCheckLatencies = 3
	// latencySmoothing is the number of responses over which the usual latency is averaged.
	latencySmoothing = 8
)

// responseTiming follows how long the processes of a role take to respond.
type responseTiming struct {
	mu        sync.Mutex
	responses int
	usual     time.Duration
	// waitBudget limits the waits after early responses to half of the program's own time, because a program with a cache
	// has many of those.
	waitBudget time.Duration
}

// observe records the latency of a process's nth response, and returns how long to wait for a further line.
func (t *responseTiming) observe(n uint64, latency time.Duration) (wait time.Duration, isShiftCheck bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	usual := t.usual
	if n > 1 {
		t.responses++
		t.waitBudget += latency / 2
		t.usual += (latency - t.usual) / time.Duration(min(t.responses, latencySmoothing))
	}
	switch {
	case usual < minTimedLatency:
	case n == 1: // The latency includes the start of the process, and so tells nothing.
		return shiftCheckLatencies * usual, false
	case latency < usual/2 && t.waitBudget > 0:
		wait = usual*3/2 - latency
		t.waitBudget -= wait
		return wait, false
	case n%shiftCheckInterval == 0:
		return shiftCheckLatencies * usual, true
	}
	return 0, false
}

// printsLate reports whether a program with an event loop prints more after the response that took latency. If earlier
// responses may have been shifted, it stops the role.
func (p *lineProtocol) printsLate(r *pipereader.Reader, latency time.Duration) bool {
	wait, isShiftCheck := p.handler.timing.observe(p.tasksEnded, latency)
	if wait == 0 {
		return false
	}
	if n, _ := r.ReadWithTimeout(make([]byte, 1), min(wait, p.handler.deadline)); n == 0 { // a timeout, or the end of the output
		return false
	}
	if isShiftCheck {
		p.kill(&stream.ConfigError{Err: fmt.Errorf("%s printed more lines than it read, so recent responses may have gone to the wrong records: "+
			"print only responses on stdout or use mode: frame, and check this run's output", p.handler.name)})
	}
	return true
}
