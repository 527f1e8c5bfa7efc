package admin

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/node/report"
)

func TestCallersShareOnlySurveysThatHaveNotBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var surveys sharedSurveys
		var taken atomic.Int32
		take := func() report.Survey {
			taken.Add(1)
			time.Sleep(time.Hour)
			return report.Survey{}
		}
		var callers sync.WaitGroup
		for range 2 {
			for range 100 {
				callers.Go(func() { surveys.next(t.Context(), "p", time.Second, take) })
			}
			time.Sleep(time.Minute)
		}
		callers.Wait()
		if got := taken.Load(); got != 2 {
			t.Errorf("100 callers before a survey and 100 during it took %d surveys, want 2", got)
		}
	})
}
