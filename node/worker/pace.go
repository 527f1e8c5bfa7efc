package worker

import (
	"time"

	"weir/internal/base/pipereader"
)

const (
	// quickLine is the time for a line below which it pays to collect answers. A wakeup for each costs some microseconds.
	quickLine = 200 * time.Microsecond
	// pauseMin is the shortest pause that is worth its timer, and pauseMax bounds how long a full pipe can hold the program up.
	pauseMin = 250 * time.Microsecond
	pauseMax = 8 * time.Millisecond
)

// jobProgress is how far a process is with the lines that it has.
type jobProgress struct {
	began      time.Time
	done, left int
}

// pacedAnswers reads the answers of a quick program many at a time. It pauses until those that are due should be there.
type pacedAnswers struct {
	*pipereader.Reader
	progress func() jobProgress
	pace     pace
	full     bool // The last read has taken much, so the pipe may have more.
}

func (p *pacedAnswers) Read(b []byte) (int, error) {
	if pause := p.pace.pause(p.progress(), time.Now()); pause > 0 && !p.full {
		p.Pause(pause)
	}
	n, err := p.Reader.Read(b)
	p.full = n >= len(b)/2
	return n, err
}

// pace estimates how long a process takes for a line. Answers are never seen early, so the least measure is the best. It is pure.
type pace struct {
	line time.Duration // 0: unknown
	job  time.Time     // The job of the last measure began then.
}

// pause returns how long nothing need be read.
func (p *pace) pause(j jobProgress, now time.Time) time.Duration {
	if j.done == 0 {
		return 0
	}
	if j.began != p.job { // The program may have become slower.
		p.job, p.line = j.began, p.line+p.line/8
	}
	if line := max(now.Sub(j.began)/time.Duration(j.done), 1); p.line == 0 || line < p.line {
		p.line = line
	}
	if pause := p.line * time.Duration(j.left) * 3 / 4; p.line < quickLine && pause >= pauseMin {
		return min(pause, pauseMax)
	}
	return 0
}
