package load

import (
	"context"
	"errors"
	"testing"

	"weir/internal/health"
	"weir/stream"
)

// afterWrite is a file that stores all, and then calls a function.
type afterWrite struct {
	fileSink
	then func()
}

func (f afterWrite) Write(context.Context, []stream.Record, stream.Seen) error {
	f.then()
	return nil
}

// A sink that reported an error for stored records would get them again, and have them twice.
func TestAbandonedWriteFailsOnlyIfNothingIsStored(t *testing.T) {
	for _, stores := range []bool{true, false} {
		ctx, abandon := context.WithCancelCause(t.Context())
		pace := NewPace()
		stall := func() {
			pace.Hold()
			abandon(health.ErrAbandoned)
		}
		var want error
		if !stores {
			stall()
			want = health.ErrAbandoned
		}
		s := &checkedSink{fileSink: afterWrite{then: stall}, pace: pace}
		if err := s.Write(ctx, nil, stream.Seen{}); !errors.Is(err, want) {
			t.Errorf("stored: %t, and Write returns %v", stores, err)
		}
	}
}
