package tier

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Each reservation has its own descriptors, so goroutines compete for the locks as processes do.
func TestNodeBudgetIsNeverExceeded(t *testing.T) {
	budget := nodeBudget{dir: t.TempDir(), size: 5}
	var running atomic.Int64
	var tests sync.WaitGroup
	for _, n := range []int{3, 3, 1, 9, 2, 4} {
		tests.Go(func() {
			release, err := budget.reserve(n)
			if err != nil {
				t.Error(err)
				return
			}
			defer release()
			nodes := int64(min(n, budget.size))
			if got := running.Add(nodes); got > int64(budget.size) {
				t.Errorf("%d nodes run, want at most %d", got, budget.size)
			}
			time.Sleep(10 * time.Millisecond) // This gives a wrong budget the chance to admit another test.
			running.Add(-nodes)
		})
	}
	tests.Wait()
}
