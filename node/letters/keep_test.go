package letters

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus"
	"weir/node/dead"
	"weir/stream"
)

// Letters that come while others are stored share their transactions. One whose caller gives up is left out.
func TestLettersShareWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, err := dead.Open(filepath.Join(t.TempDir(), "dead"), true)
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		state := func() *consensus.State { return new(consensus.State) }
		ls := New(Config{Store: store, State: state, Log: slog.New(slog.DiscardHandler)})
		write := func(ctx context.Context, seq uint64) error {
			return ls.Write(ctx, stream.Letter{Pipeline: "p", Role: "r", Record: stream.Record{ID: stream.ID{Seq: seq}}})
		}
		began := time.Now()
		if err := write(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		transaction := time.Since(began) // in virtual time each takes as long as the store waits for other callers

		const letters = groupLetters + 10
		var group sync.WaitGroup
		free := make(chan struct{})
		group.Go(func() { ls.queue.Do(t.Context(), &queued{}, free, func([]*queued) { <-free }) }) // holds the turn
		synctest.Wait()
		for seq := range uint64(letters) {
			group.Go(func() {
				if err := write(t.Context(), seq); err != nil {
					t.Error(err)
				}
			})
		}
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := write(impatient, letters); err == nil {
			t.Error("a letter was kept while others had the turn")
		}
		began = time.Now()
		close(free)
		group.Wait()
		if n, took := ls.Counts()["p/r"], time.Since(began); n != letters || took != 2*transaction || took == 0 {
			t.Errorf("%d letters in %v, want %d in two transactions of %v", n, took, letters, transaction)
		}
	})
}
