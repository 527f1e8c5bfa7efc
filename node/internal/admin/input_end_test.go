package admin

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/node/internal/report"
)

func TestCallersShareOnlyPendingSurveys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var surveys surveyBatcher
		var polls atomic.Int32
		poll := func() report.Survey {
			polls.Add(1)
			time.Sleep(time.Hour)
			return report.Survey{}
		}
		var callers sync.WaitGroup
		for range 2 {
			for range 100 {
				callers.Go(func() { surveys.nextSurvey(t.Context(), "p", time.Second, poll) })
			}
			time.Sleep(time.Minute)
		}
		callers.Wait()
		if got := polls.Load(); got != 2 {
			t.Errorf("100 callers before a survey and 100 during it took %d surveys, want 2", got)
		}
	})
}
