package runner

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"weir/stream"
)

// staying is a program that stays. It finishes a batch when gate lets it.
type staying struct {
	name string
	gate chan struct{}
	note func(string)
}

func (s staying) Run(ctx context.Context) error {
	s.note(s.name + " starts")
	<-ctx.Done()
	s.note(s.name + " ends")
	return nil
}

func (s staying) Handle(context.Context, *stream.Batch) error {
	<-s.gate
	s.note(s.name + " answers")
	return nil
}

func TestRelayLetsEachProgramFinishItsBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group sync.WaitGroup
		notes, gate := make(chan string, 8), make(chan struct{}) // length 8: all notes
		note := func(text string) { notes <- text }
		ctx, cancel := context.WithCancel(t.Context())
		r := new(relay)
		ended := r.pass(staying{"old", gate, note})
		group.Go(func() { _ = r.Run(ctx) })
		group.Go(func() { _ = r.Handle(ctx, nil) })
		synctest.Wait()
		r.pass(staying{"new", gate, note})
		synctest.Wait()
		close(gate)
		<-ended
		synctest.Wait()
		_ = r.Handle(ctx, nil)
		cancel()
		group.Wait()
		close(notes)
		var got []string
		for text := range notes {
			got = append(got, text)
		}
		if want := []string{"old starts", "old answers", "old ends", "new starts", "new answers", "new ends"}; !slices.Equal(got, want) {
			t.Errorf("the order is %q, want %q", got, want)
		}
	})
}
