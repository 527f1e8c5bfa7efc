package groupcommit

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
)

// Items that arrive during a batch are grouped into the following batches, oldest first. An item whose caller has
// canceled is left out, unless it had already joined a batch.
func TestQueueBatchesOldestFirstAndDropsCanceledItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, withdrawn, abandoned = 5, 2, 3
		q := NewQueue(func() func(int) bool {
			count := 0
			return func(int) bool { count++; return count <= 2 }
		})
		var (
			done    [items]chan struct{}
			cancel  [items]context.CancelFunc
			taken   [items]bool
			batches [][]int
		)
		finish := make(chan struct{})
		process := func(batch []int) {
			batches = append(batches, batch)
			<-finish
			for _, i := range batch {
				close(done[i])
			}
		}
		for i := range items {
			var ctx context.Context
			ctx, cancel[i] = context.WithCancel(t.Context())
			done[i] = make(chan struct{})
			go func() { taken[i] = q.Do(ctx, i, done[i], process) }()
			synctest.Wait()
		}
		cancel[withdrawn]()
		synctest.Wait()
		finish <- struct{}{}
		synctest.Wait()
		cancel[abandoned]()
		synctest.Wait()
		close(finish)
		synctest.Wait()
		if got, want := fmt.Sprint(batches, taken), "[[0] [1 3] [4]] [true true false true true]"; got != want {
			t.Errorf("batches and results: %s, want %s", got, want)
		}
	})
}
