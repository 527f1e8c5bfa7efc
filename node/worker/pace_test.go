package worker

import (
	"testing"
	"time"
)

func TestPauses(t *testing.T) {
	const µs = time.Microsecond
	var p pace
	start := time.Now()
	for _, step := range []struct {
		why        string
		began, now time.Duration
		done, left int
		want       time.Duration
	}{
		{"a job without an answer may be one line", 0, 50 * µs, 0, 200, 0},
		{"a slow line is worth a wakeup", 0, 400 * µs, 1, 199, 0},
		{"most of the rest of a quick job", 0, 1000 * µs, 100, 100, 750 * µs},
		{"the last lines are awaited", 0, 1900 * µs, 190, 10, 0},
		{"a late look does not make the program slower", 5000 * µs, 9000 * µs, 1, 80, 675 * µs},
		{"a large job", 5000 * µs, 9000 * µs, 2, 10_000, pauseMax},
	} {
		if got := p.pause(jobProgress{start.Add(step.began), step.done, step.left}, start.Add(step.now)); got != step.want {
			t.Errorf("%s: got %v, want %v", step.why, got, step.want)
		}
	}
}
