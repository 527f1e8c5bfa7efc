package receive

import (
	"cmp"
	"context"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/wire"
)

// Private limits of the packages below, on which the tests of both ends depend. They are repeated here.
const (
	// package send
	linkStabilityPeriod = 3 * time.Second
	lowWaterInterval    = 5 * time.Millisecond
	maxMarkDelay        = 500 * time.Millisecond
	maxPeekRecords      = 64
	maxPeeksPerEdge     = 16
	maxQueuedRecords    = 1 << 16
	otherEdgesDoneDelay = 8 * time.Second
	reservationDivisor  = 16
	scanInterval        = time.Second
	// package handlercall
	maxBundleDeadLetters  = 256
	maxPendingDeadLetters = 16
	// package journal
	haltedEmitTimeout = 200 * time.Millisecond
)

// privateField returns a field of the struct that ptr points to, even if that belongs to another package. It is for the few
// tests that need a whole pipeline to bring such a struct into some state.
func privateField(ptr any, name string) reflect.Value {
	field := reflect.ValueOf(ptr).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

func stolenBytes(b *datapath.Budget) int64 {
	return privateField(b, "stolenBytes").Addr().Interface().(*atomic.Int64).Load()
}

// handleOne calls a handler that stream.Each has made with a single record, whose outputs go to e.
func handleOne(ctx context.Context, h stream.Handler, r stream.Record, e stream.Emitter) error {
	control := &singleRecordControl{emitter: e}
	err := h.Handle(ctx, &stream.Batch{Records: []stream.Record{r}, BatchControl: control})
	return cmp.Or(control.err, err)
}

type singleRecordControl struct {
	stream.BatchControl // nil, since stream.Each needs only the methods below
	emitter             stream.Emitter
	err                 error
}

func (c *singleRecordControl) To(int) stream.Emitter { return c.emitter }
func (c *singleRecordControl) Nack(_ int, err error) { c.err = err }
func (c *singleRecordControl) Progress()             {}

// Package stream does not import package wire, so each declares the name.
func TestHeaderAtHasOneName(t *testing.T) {
	if stream.HeaderAt != wire.HeaderAt {
		t.Errorf("stream calls the header %q, and wire %q", stream.HeaderAt, wire.HeaderAt)
	}
}
