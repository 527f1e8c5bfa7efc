package line

import (
	"testing"
	"time"
)

func TestReadPauseFollowsLineTime(t *testing.T) {
	const µs = time.Microsecond
	var p lineTimeEstimator
	start := time.Now()
	for _, step := range []struct {
		name            string
		startedAt, now  time.Duration
		done, remaining int
		want            time.Duration
	}{
		{"a job without an answer may be one line", 0, 50 * µs, 0, 200, 0},
		{"a slow line is worth a wakeup", 0, 400 * µs, 1, 199, 0},
		{"most of the rest of a quick job", 0, 1000 * µs, 100, 100, 750 * µs},
		{"the last lines are awaited", 0, 1900 * µs, 190, 10, 0},
		{"a late look does not make the program slower", 5000 * µs, 9000 * µs, 1, 80, 675 * µs},
		{"a large job", 5000 * µs, 9000 * µs, 2, 10_000, maxReadPause},
	} {
		if got := p.nextPause(taskProgress{start.Add(step.startedAt), step.done, step.remaining}, start.Add(step.now)); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}
