package kafka

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Readers whose records are taken one by one still emit long runs, and one that is never asked again does not stop them.
func TestReadersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := &Tap{dialer: new(dialer), cfg: TapConfig{RecordMax: 1}, emitting: make(turn, 1)}
		emitted := make(chan int)
		var wg sync.WaitGroup
		for partition, records := range []int{1, 2 * streakRecords, 2 * streakRecords} {
			r := &reader{tap: tap, records: slices.Repeat([]*kgo.Record{{Value: []byte("x")}}, 2*streakRecords)}
			wg.Go(func() {
				for range records {
					if _, _, err := r.take(t.Context()); err != nil {
						t.Error(err)
					}
					emitted <- partition
				}
			})
			synctest.Wait()
		}
		var runs []int
		for range 1 + 4*streakRecords {
			runs = append(runs, <-emitted)
			synctest.Wait()
		}
		wg.Wait()
		if runs = slices.Compact(runs); !slices.Equal(runs, []int{0, 1, 2, 1, 2}) {
			t.Errorf("%d runs, which begin with %v", len(runs), runs[:min(len(runs), 9)])
		}
	})
}
