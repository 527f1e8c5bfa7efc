package kafka

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Readers emit long runs even if their records are consumed one at a time. A reader that is never called again does not
// block the others.
func TestEmitLeaseKeepsRunsLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := &Tap{clientFactory: new(clientFactory), cfg: TapConfig{RecordMax: 1}, emitMu: make(contextMutex, 1)}
		emitted := make(chan int)
		var wg sync.WaitGroup
		for partition, records := range []int{1, 2 * maxLeaseRecords, 2 * maxLeaseRecords} {
			r := &partitionReader{tap: tap, records: slices.Repeat([]*kgo.Record{{Value: []byte("x")}}, 2*maxLeaseRecords)}
			wg.Go(func() {
				for range records {
					if _, _, err := r.nextRecord(t.Context()); err != nil {
						t.Error(err)
					}
					emitted <- partition
				}
			})
			synctest.Wait()
		}
		var runs []int
		for range 1 + 4*maxLeaseRecords {
			runs = append(runs, <-emitted)
			synctest.Wait()
		}
		wg.Wait()
		if runs = slices.Compact(runs); !slices.Equal(runs, []int{0, 1, 2, 1, 2}) {
			t.Errorf("%d runs, which begin with %v", len(runs), runs[:min(len(runs), 9)])
		}
	})
}
