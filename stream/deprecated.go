package stream

import "weir/stream/wire"

// Mark is the deprecated name of Position, a location in a partition. The other names in this file that contain Mark
// refer to a low-water mark instead.
//
// Deprecated: Use [Position].
type Mark = Position

// EventMark is the kind of the event that reports a low-water mark.
//
// Deprecated: Use [EventLowWater].
const EventMark = EventLowWater

// Mark sends a low-water mark downstream.
//
// Deprecated: Use [Outlet.SendLowWater].
func (o *Outlet) Mark(m wire.LowWater) { o.SendLowWater(m) }

// Mark discards the deduplication state below a low-water mark.
//
// Deprecated: Use [SinkHandler.ForgetBelow].
func (h *SinkHandler) Mark(m wire.LowWater) { h.ForgetBelow(m) }

// BugCustody is the former name of BugFreedEarly, the simulator bug in which a sender frees a record before its
// ack.
//
// Deprecated: Use [BugFreedEarly].
const BugCustody = BugFreedEarly
