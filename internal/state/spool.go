package state

import "weir/stream"

// NewSpoolRole returns the state of a role that has its input and its results in files of its node. in writes to the sink that belongs to the
// tap. These two are the halves that node/whole makes, or wrappers of them.
func NewSpoolRole(in Input, tap stream.WholeTap) Role {
	if tap, ok := tap.(stream.SpoolTap); ok {
		return spool{in, tap}
	}
	return spool{in, oneEnd{tap}}
}

type spool struct {
	Input
	stream.SpoolTap
}

func (s spool) Tap(string) stream.SpoolTap { return s.SpoolTap }
func (spool) Movable() bool                { return false }
func (spool) Stalled() string              { return "" }
func (spool) Dropped() uint64              { return 0 }
func (spool) Watermark() *Watermark        { return nil }

// oneEnd is a tap that takes no input after its end, has no periods, and keeps no note.
type oneEnd struct{ stream.WholeTap }

func (t oneEnd) Ending() func()        { return t.End }
func (oneEnd) Late() <-chan struct{}   { return nil }
func (oneEnd) Holds() (open, cut bool) { return false, false }
func (oneEnd) Periodic() bool          { return false }
func (oneEnd) Cut()                    {}
func (oneEnd) Note([]byte) error       { return nil }
func (oneEnd) Noted() []byte           { return nil }
