package sinkhandler

import (
	"context"

	"weir/stream"
)

// overtakableSink is a stream.Sink that may be able to give the same result if records arrive before earlier ones of their
// source, provided that those have the flag stream.Record.Overtakes.
type overtakableSink interface {
	// AllowsOvertaking reports whether the sink is able to now. It may contact the store.
	AllowsOvertaking(context.Context) bool
	// WatchAcks is called once. isAcked reports whether a source record and all earlier ones are known to be acked.
	WatchAcks(isAcked func(stream.ID) bool)
}

// overtakableSinkOf returns the overtakableSink that sink is or wraps, or nil. A wrapper to which the order of records does not
// matter has the method Unwrap.
func overtakableSinkOf(sink stream.Sink) overtakableSink {
	if wrapper, ok := sink.(interface{ Unwrap() stream.Sink }); ok {
		return overtakableSinkOf(wrapper.Unwrap())
	}
	overtakable, _ := sink.(overtakableSink)
	return overtakable
}

// AllowsOvertaking reports whether records may overtake a late one. It waits for the batch that is being written.
func (h *Handler) AllowsOvertaking(ctx context.Context) bool {
	sink := overtakableSinkOf(h.cfg.Sink)
	if sink == nil {
		return false
	}
	select {
	case h.sinkLock <- struct{}{}:
		defer func() { <-h.sinkLock }()
		return sink.AllowsOvertaking(ctx)
	case <-ctx.Done():
		return false
	}
}

func (h *Handler) isAcked(id stream.ID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	set := h.sources[id.Source]
	return set != nil && id.Seq < set.LowWater(id.Gen)
}
