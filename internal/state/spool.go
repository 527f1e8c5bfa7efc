package state

import "weir/stream"

// NewSpoolRole implements Role, the interface to the stored state of a pipeline's role, with spool files. These files
// hold the role's input and results on its own node. Unlike state in shards, they cannot move to another node.
//
// Package internal/whole creates the two ends of a spool as a pair: a sink that collects the input, and a tap that reads the
// result. in must write to the sink of such a pair, and tap must be the tap of the same pair. Either may be wrapped.
func NewSpoolRole(in Input, tap stream.WholeTap) Role {
	if tap, ok := tap.(stream.SpoolTap); ok {
		return spoolRole{in, tap}
	}
	return spoolRole{in, wholeTapAdapter{tap}}
}

// spoolRole implements Role for a spool. All output is read by one tap, whatever partition is requested. The methods
// that do not apply to a spool return zero values: it does not report waits for a resource such as disk space (Stalled),
// drops no duplicate lines (Dropped), and has no windows and so no watermark.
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
// larger interface adds three abilities: to accept more input after its end, to produce a result for each period of
// time, and to store metadata. A plain WholeTap has none of them, so most of the added methods do nothing.
type wholeTapAdapter struct{ stream.WholeTap }

// Ending returns a function that signals the end of the input. In other SpoolTaps, that function does nothing if more
// records have arrived since Ending was called. Here it is simply End.
func (t wholeTapAdapter) Ending() func() { return t.End }

// Late would return a channel that signals records that arrive after the end of the input. None do, so it returns nil.
func (wholeTapAdapter) Late() <-chan struct{} { return nil }

// Holds reports whether the tap has unfinished work: input that is still being collected, or unread output. The adapter
// always reports none.
func (wholeTapAdapter) Holds() (openInput, unreadOutput bool) { return false, false }
func (wholeTapAdapter) Periodic() bool                        { return false }

// Cut would end the current period, but the tap has no periods.
func (wholeTapAdapter) Cut() {}

// Note would store a few bytes next to the spool, such as how far the output is acked, and Noted would return them.
func (wholeTapAdapter) Note([]byte) error { return nil }
func (wholeTapAdapter) Noted() []byte     { return nil }
