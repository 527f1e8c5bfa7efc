package state

import "weir/stream"

// NewSpoolRole returns the Role for a role that keeps its input and its results in spool files on its own node. Unlike
// state in shards, such state cannot move to another node.
//
// Package node/whole creates a pair: a sink that collects the input, and a tap that reads the result. tap must be the
// tap of such a pair, and in must write to its sink. Either may be wrapped.
func NewSpoolRole(in Input, tap stream.WholeTap) Role {
	if tap, ok := tap.(stream.SpoolTap); ok {
		return spoolRole{in, tap}
	}
	return spoolRole{in, wholeTapAdapter{tap}}
}

// spoolRole implements Role with a single partition. It never reports a stall, drops no duplicates, and has no windows
// and so no watermark.
type spoolRole struct {
	Input
	stream.SpoolTap
}

func (s spoolRole) Tap(string) stream.SpoolTap { return s.SpoolTap }
func (spoolRole) Movable() bool                { return false }
func (spoolRole) Stalled() string              { return "" }
func (spoolRole) Dropped() uint64              { return 0 }
func (spoolRole) Watermark() *Watermark        { return nil }

// wholeTapAdapter adapts a plain stream.WholeTap, the output of a whole-input role, to the larger stream.SpoolTap. Such
// a tap accepts no input after its end, produces no periodic output and stores no metadata, so most of the added methods
// do nothing.
type wholeTapAdapter struct{ stream.WholeTap }

// Ending returns the function that signals the end of the input.
func (t wholeTapAdapter) Ending() func() { return t.End }

// Late returns a nil channel, because no records arrive after the end of the input.
func (wholeTapAdapter) Late() <-chan struct{} { return nil }

// Holds reports that the tap has neither input that is still being collected nor unread output.
func (wholeTapAdapter) Holds() (openInput, unreadOutput bool) { return false, false }
func (wholeTapAdapter) Periodic() bool                        { return false }

// Cut would end the current period, but the tap has no periods.
func (wholeTapAdapter) Cut() {}

// Note would store metadata for the runner, and Noted would return it.
func (wholeTapAdapter) Note([]byte) error { return nil }
func (wholeTapAdapter) Noted() []byte     { return nil }
