package state

import "weir/stream"

// NewSpoolRole returns the Role for a role that keeps its input and its results in spool files on its own node. Unlike
// state in shards, such state cannot move to another node.
//
// in must write to the sink that is paired with tap. The two are the halves that package node/whole creates, or
// wrappers around them.
func NewSpoolRole(in Input, tap stream.WholeTap) Role {
	if tap, ok := tap.(stream.SpoolTap); ok {
		return spoolRole{in, tap}
	}
	return spoolRole{in, singleEndTap{tap}}
}

// spoolRole implements Role with a single partition. It has no windows and drops no duplicates.
type spoolRole struct {
	Input
	stream.SpoolTap
}

func (s spoolRole) Tap(string) stream.SpoolTap { return s.SpoolTap }
func (spoolRole) Movable() bool                { return false }
func (spoolRole) Stalled() string              { return "" }
func (spoolRole) Dropped() uint64              { return 0 }
func (spoolRole) Watermark() *Watermark        { return nil }

// singleEndTap adapts a plain stream.WholeTap to stream.SpoolTap. Such a tap accepts no input after its end,
// produces no periodic output and stores no metadata, so most of the added methods do nothing.
type singleEndTap struct{ stream.WholeTap }

func (t singleEndTap) Ending() func()        { return t.End }
func (singleEndTap) Late() <-chan struct{}   { return nil }
func (singleEndTap) Holds() (open, cut bool) { return false, false }
func (singleEndTap) Periodic() bool          { return false }
func (singleEndTap) Cut()                    {}
func (singleEndTap) Note([]byte) error       { return nil }
func (singleEndTap) Noted() []byte           { return nil }
