package line

import (
	"testing"
	"time"
)

func TestSilenceOfResponsiveProgram(t *testing.T) {
	for name, tc := range map[string]struct {
		silence                      time.Duration
		isLast, hasKey, mayBeWaiting bool
		want                         silenceAction
	}{
		"briefly":               {time.Millisecond, true, false, true, keepWaiting},
		"after reading all":     {time.Second, true, false, true, closeStdin},
		"while it works":        {time.Second, true, false, false, keepWaiting},
		"before the last lines": {time.Second, false, false, true, keepWaiting},
		"with state":            {time.Second, true, true, true, keepWaiting},
		"for the deadline":      {time.Minute, true, true, false, killOverdue},
	} {
		var c lineCounter
		c.addSent(2, tc.isLast, tc.hasKey, time.Time{})
		c.answered++
		c.addWait(time.Hour) // A response has arrived during this time.
		c.addWait(tc.silence)
		if got := c.onSilence(time.Minute, time.Second, func() bool { return tc.mayBeWaiting }); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

// Each letter is a check after half a deadline: u finds input unread, w the process working, and i the process idle.
func TestSilenceBeforeFirstResponse(t *testing.T) {
	for checks, want := range map[string]silenceAction{
		"i": keepWaiting, "ii": killBuffering, "ww": killOverdue, "uu": killUnread, "uww": keepWaiting, "uwww": killOverdue,
	} {
		var c lineCounter
		var got silenceAction
		c.addSent(1, true, false, time.Time{})
		for _, check := range checks {
			c.addWait(time.Second)
			got = c.onFirstSilence(2*time.Second, check == 'u', check == 'i')
		}
		if got != want {
			t.Errorf("%s: got %v, want %v", checks, got, want)
		}
	}
}
