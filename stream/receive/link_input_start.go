package receive

// inputStart records that a tap has read a record, so that the role can prepare for its input. Protected by Inlet.mu.
type inputStart struct {
	started  chan struct{} // closed by mark
	isMarked bool
}

func (s *inputStart) mark() {
	if !s.isMarked {
		s.isMarked = true
		close(s.started)
	}
}

// InputStarted returns a channel that is closed when an upstream role has called [send.Outlet.AnnounceInput].
func (in *Inlet) InputStarted() <-chan struct{} { return in.inputStart.started }
