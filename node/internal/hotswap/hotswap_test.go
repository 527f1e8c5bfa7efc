package hotswap

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"weir/stream"
)

// fakeProgram is a long-running program. It finishes a batch only after release is closed.
type fakeProgram struct {
	name     string
	release  chan struct{}
	logEvent func(string)
}

func (p fakeProgram) Run(ctx context.Context) error {
	p.logEvent(p.name + " starts")
	<-ctx.Done()
	p.logEvent(p.name + " ends")
	return nil
}

func (p fakeProgram) Handle(context.Context, *stream.Batch) error {
	<-p.release
	p.logEvent(p.name + " answers")
	return nil
}

func TestSwapLetsEachProgramFinishItsBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group sync.WaitGroup
		events, release := make(chan string, 8), make(chan struct{}) // events has capacity for all events
		logEvent := func(text string) { events <- text }
		ctx, cancel := context.WithCancel(t.Context())
		r := new(Handler)
		ended := r.Swap(fakeProgram{"old", release, logEvent})
		group.Go(func() { _ = r.Run(ctx) })
		group.Go(func() { _ = r.Handle(ctx, nil) })
		synctest.Wait()
		r.Swap(fakeProgram{"new", release, logEvent})
		synctest.Wait()
		close(release)
		<-ended
		synctest.Wait()
		_ = r.Handle(ctx, nil)
		cancel()
		group.Wait()
		close(events)
		var got []string
		for text := range events {
			got = append(got, text)
		}
		if want := []string{"old starts", "old answers", "old ends", "new starts", "new answers", "new ends"}; !slices.Equal(got, want) {
			t.Errorf("the order is %q, want %q", got, want)
		}
	})
}

// fakeFunction is a synchronous function with default settings.
type fakeFunction struct{ fakeProgram }

func (fakeFunction) TakesGroups() bool        { return true }
func (fakeFunction) IsSequential() bool       { return true }
func (fakeFunction) HasDefaultCapacity() bool { return true }

func TestShippedFunctionGetsBulkBatches(t *testing.T) {
	for want, handler := range map[bool]stream.Handler{true: fakeFunction{}, false: fakeProgram{}} {
		sw := new(Handler)
		sw.Swap(handler)
		if got := []bool{sw.TakesGroups(), sw.IsSequential(), sw.HasDefaultCapacity()}; slices.Contains(got, !want) {
			t.Errorf("%T: got %v, want all %v", handler, got, want)
		}
	}
}
