package letters

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/internal/dead"
	"weir/stream"
)

// Dead letters that arrive during a write share the next transactions. One whose writer times out is not stored.
func TestConcurrentWritesShareTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, err := dead.Open(filepath.Join(t.TempDir(), "dead"), true)
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		state := func() *state.State { return new(state.State) }
		ls := New(Config{Store: store, State: state, Log: slog.New(slog.DiscardHandler)})
		write := func(ctx context.Context, seq uint64) error {
			return ls.Write(ctx, stream.Letter{Pipeline: "p", Role: "r", Record: stream.Record{ID: stream.ID{Seq: seq}}})
		}
		start := time.Now()
		if err := write(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		transaction := time.Since(start) // In virtual time, a transaction takes exactly the store's batching delay.

		const letters = maxBatchLetters + 10
		var group sync.WaitGroup
		free := make(chan struct{})
		group.Go(func() { ls.writeQueue.Do(t.Context(), &pendingWrite{}, free, func([]*pendingWrite) { <-free }) }) // blocks the queue
		synctest.Wait()
		for seq := range uint64(letters) {
			group.Go(func() {
				if err := write(t.Context(), seq); err != nil {
					t.Error(err)
				}
			})
		}
		shortCtx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := write(shortCtx, letters); err == nil {
			t.Error("a letter was kept while others had the turn")
		}
		start = time.Now()
		close(free)
		group.Wait()
		if n, took := ls.Counts()["p/r"], time.Since(start); n != letters || took != 2*transaction || took == 0 {
			t.Errorf("%d letters in %v, want %d in two transactions of %v", n, took, letters, transaction)
		}
	})
}
