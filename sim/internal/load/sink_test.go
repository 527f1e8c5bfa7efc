package load

import (
	"context"
	"errors"
	"testing"

	"weir/internal/failure/health"
	"weir/stream"
)

// callbackSink is a stub file sink whose writes call onWrite and always succeed.
type callbackSink struct {
	fileSink
	onWrite func()
}

func (f callbackSink) Write(context.Context, []stream.Record, stream.Seen) error {
	f.onWrite()
	return nil
}

// A sink that reported an error for stored records would receive them again, and store them twice.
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
		s := &checkedSink{fileSink: callbackSink{onWrite: stall}, faults: pace}
		if err := s.Write(ctx, nil, stream.Seen{}); !errors.Is(err, want) {
			t.Errorf("stored: %t, and Write returns %v", stores, err)
		}
	}
}
