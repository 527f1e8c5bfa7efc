package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{Min: 2, Max: 7}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	if got, want := append(got, b.Next()), []time.Duration{2, 4, 7, 7, 2}; !slices.Equal(got, want) {
		t.Errorf("pauses of %v, want %v", got, want)
	}
}

func TestSleepReturnsWhenContextIsDone(t *testing.T) {
	cause := errors.New("stopped")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	for _, d := range []time.Duration{0, time.Hour} {
		if err := Sleep(ctx, d); err != cause {
			t.Errorf("Sleep(%v) = %v, want %v", d, err, cause)
		}
	}
}
