package line

import (
	"time"

	"weir/internal/base/pipereader"
)

const (
	// fastLineThreshold is the time per line below which it pays to read a program's responses in bulk. Otherwise the
	// reading goroutine is woken for each response, which costs a few microseconds.
	fastLineThreshold = 200 * time.Microsecond
	// minReadPause is the shortest pause between reads that is worth a timer. maxReadPause is the longest. During a pause
	// the program's stdout pipe may fill up, which blocks the program.
	minReadPause = 250 * time.Microsecond
	maxReadPause = 8 * time.Millisecond
)

// taskProgress describes how far a program is with its task, the group of lines that was last written to its stdin.
type taskProgress struct {
	startedAt       time.Time
	done, remaining int // lines
}

// bulkResponseReader reads the stdout of a program that keeps running, and responds to each input line with one line.
// For a fast program, waking up for every response would cost more than the line itself. The reader therefore estimates
// when most outstanding responses will have arrived, sleeps until then, and reads them together.
//
// Without the pauses, a run whose Python program prints one field of each line takes 1.3 times the CPU time.
type bulkResponseReader struct {
	*pipereader.Reader
	progress    func() taskProgress
	estimator   lineTimeEstimator
	mayHaveMore bool // the last read filled at least half the buffer, so do not pause
}

func (r *bulkResponseReader) Read(b []byte) (int, error) {
	if pause := r.estimator.nextPause(r.progress(), time.Now()); pause > 0 && !r.mayHaveMore {
		r.Pause(pause) // sleeps without being woken by the program's writes
	}
	n, err := r.Reader.Read(b)
	r.mayHaveMore = n >= len(b)/2
	return n, err
}

// lineTimeEstimator estimates how long a process takes per line. A response can be observed late but never early, so
// the smallest measurement is the most accurate. The type is pure: its caller supplies the time.
type lineTimeEstimator struct {
	perLine       time.Duration // 0 if unknown
	taskStartedAt time.Time     // identifies the task of the last measurement
}

// nextPause updates the estimate, and returns how long the reader should sleep before its next read.
func (e *lineTimeEstimator) nextPause(task taskProgress, now time.Time) time.Duration {
	if task.done == 0 {
		return 0
	}
	// Measurements can only lower the estimate. Raise it a little with each new task, in case the program has slowed down.
	if task.startedAt != e.taskStartedAt {
		e.taskStartedAt, e.perLine = task.startedAt, e.perLine+e.perLine/8
	}
	if sample := max(now.Sub(task.startedAt)/time.Duration(task.done), 1); e.perLine == 0 || sample < e.perLine {
		e.perLine = sample
	}
	if pause := e.perLine * time.Duration(task.remaining) * 3 / 4; e.perLine < fastLineThreshold && pause >= minReadPause {
		return min(pause, maxReadPause)
	}
	return 0
}
