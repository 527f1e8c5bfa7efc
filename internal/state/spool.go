package state

import "weir/stream"

// NewSpoolRole returns the state (a Role) of a role that keeps its input and its results in spool files on its own node.
// Unlike state in shards, such state cannot move to another node.
//
// Such a role has two halves, which package node/whole creates as a pair: a sink that collects the input in the spool,
// and a tap that reads the result. in must write to the sink of such a pair, and tap must be the tap of the same pair.
// Either may be wrapped.
func NewSpoolRole(in Input, tap stream.WholeTap) Role {
	if tap, ok := tap.(stream.SpoolTap); ok {
		return spoolRole{in, tap}
	}
	return spoolRole{in, wholeTapAdapter{tap}}
}

// spoolRole implements Role with a single partition. It never reports a long wait (Stalled), drops no duplicate lines
// (Dropped), and has no windows and so no watermark.
type spoolRole struct {
	Input
	stream.SpoolTap
}

func (s spoolRole) Tap(string) stream.SpoolTap { return s.SpoolTap }
func (spoolRole) Movable() bool                { return false }
func (spoolRole) Stalled() string              { return "" }
func (spoolRole) Dropped() uint64              { return 0 }
func (spoolRole) Watermark() *Watermark        { return nil }

// wholeTapAdapter turns a stream.WholeTap, which reads the output of a whole-input role, into a stream.SpoolTap. That
// larger interface adds three abilities: to accept more input after its end, to produce output periodically, and to store
// metadata. A plain WholeTap has none of them, so most of the added methods do nothing.
type wholeTapAdapter struct{ stream.WholeTap }

// Ending returns the function that signals the end of the input.
func (t wholeTapAdapter) Ending() func() { return t.End }

// Late would return a channel that signals records that arrive after the end of the input. None do, so it returns nil.
func (wholeTapAdapter) Late() <-chan struct{} { return nil }

// Holds reports that the tap has neither input that is still being collected nor unread output.
func (wholeTapAdapter) Holds() (openInput, unreadOutput bool) { return false, false }
func (wholeTapAdapter) Periodic() bool                        { return false }

// Cut would end the current period, but the tap has no periods.
func (wholeTapAdapter) Cut() {}

// Note would store metadata for the runner, and Noted would return it.
func (wholeTapAdapter) Note([]byte) error { return nil }
func (wholeTapAdapter) Noted() []byte     { return nil }
