package node

import (
	"testing"
	"time"
)

func TestTimeoutSlackFollowsTimerDelay(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name  string
		late  time.Duration // delay of one timer; all later ones fire on time
		after int           // number of later samples
		want  time.Duration
	}{
		{"an idle machine", 2 * ms, 0, 0},
		{"a delay that is usual", 100 * ms, 0, 0},
		{"a busy machine", 300 * ms, 0, 800 * ms},
		{"busy a second ago", 300 * ms, 10, 722 * ms},
		{"busy a minute ago", 300 * ms, 600, 0},
		{"stopped for an hour", time.Hour, 0, 3600 * ms},
	} {
		var s timeoutSlack
		s.addSample(test.late)
		for range test.after {
			s.addSample(0)
		}
		if got := s.extraWait().Truncate(ms); got != test.want {
			t.Errorf("%s: %v longer, want %v", test.name, got, test.want)
		}
	}
}
