package worker

import (
	"bufio"
	"errors"
	"os"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
)

// A program that has printed two lines for one seems done while it still works on its last line, and all later answers would go to the
// wrong lines. So a job ends only when its process has no more to print.

const (
	// settleTime is how long we look for a second line after the first answer of a role. A prompt, or a second
	// answer, follows at once. A role that comes into a running graph holds up its records for so long.
	settleTime = 100 * time.Millisecond
	// settleStep is how often we look meanwhile whether the process waits for its next line.
	settleStep = 2 * time.Millisecond
	// restless is how long we wait after the last answer for a process to sleep. One that can run gets a core sooner, even on a busy machine.
	restless = 100 * time.Millisecond
	// returnFactor times as long it may take to read its input again, since its last line may wait for a service.
	returnFactor = 10
	// lookMax is the longest pause between two looks at a process.
	lookMax = 5 * time.Millisecond
)

// silentBehind reports whether the program prints nothing behind the last answer that is due.
func (d *lineChild) silentBehind(br *bufio.Reader, r *pipereader.Reader) bool {
	if br.Buffered() > 0 || r.UnreadBytes() > 0 {
		return false
	}
	if !d.l.proven.Load() && d.goesOn(r) {
		return false
	}
	pid := d.cmd.Process.Pid
	returned := func() bool { return platform.IsReadingStdin(pid) || r.UnreadBytes() > 0 || d.cmd.exited() }
	if d.l.blocks.Load() && !within(returnFactor*d.l.restless, returned) {
		d.l.blocks.Store(false)
	}
	if !d.busy {
		d.busy = !within(d.l.restless, func() bool { return platform.IsSleeping(pid) })
	}
	d.ends++
	if rarely := d.ends&(d.ends-1) == 0; rarely && !d.l.blocks.Load() && platform.IsReadingStdin(pid) { // An event loop never does.
		d.l.blocks.Store(true)
	}
	return r.UnreadBytes() == 0
}

// goesOn reports whether r brings more within settleTime after the first answer. It does not wait for a process that can only go on
// when it gets another line.
func (d *lineChild) goesOn(r *pipereader.Reader) bool {
	for began := time.Now(); time.Since(began) < settleTime && !platform.IsIdleOnStdin(d.cmd.Process.Pid); {
		if n, err := r.ReadWithTimeout(make([]byte, 1), settleStep); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n > 0
		}
	}
	return r.UnreadBytes() > 0
}

// within reports whether something becomes true within a limit.
func within(limit time.Duration, happened func() bool) bool {
	pause := 10 * time.Microsecond
	for began := time.Now(); !happened(); pause = min(2*pause, lookMax) {
		if time.Since(began) >= limit {
			return false
		}
		pipereader.PreciseSleep(pause)
	}
	return true
}
