package proc

import (
	"sync"
	"sync/atomic"
)

// RecordStderr buffers the stderr of a long-running process for its oldest unanswered record, or for the next record if
// there is none. It is safe for concurrent use.
type RecordStderr struct {
	Tail
	prints      *Tail       // nil without Conn.LogPrints
	maxBytes    int         // for one task
	hasLines    atomic.Bool // lets Take skip the lock
	isLimitUsed atomic.Bool // lets RenewLimit skip the lock

	pendingMu sync.Mutex
	pending   StderrLines
}

func (s *RecordStderr) prepare(p *Program) {
	s.maxBytes, s.pending.Limit = p.MaxOutput, p.MaxOutput
	s.Prepare(p.StderrLog, s.addLine)
}

func (s *RecordStderr) addLine(line []byte) {
	s.pendingMu.Lock()
	defer s.pendingMu.Unlock()
	s.pending.Add(line)
	s.hasLines.Store(true)
}

// ReadPending reads everything that the process has printed so far.
func (s *RecordStderr) ReadPending() {
	if s.Tail.ReadPending(); s.prints != nil {
		s.prints.ReadPending()
	}
}

// BytesPrinted returns how much the process has printed, apart from its responses.
func (s *RecordStderr) BytesPrinted() int64 {
	if s.prints == nil {
		return s.BytesRead.Load()
	}
	return s.BytesRead.Load() + s.prints.BytesRead.Load()
}

// Take returns the lines since the previous call. Call it when the oldest record has its response.
func (s *RecordStderr) Take() StderrLines {
	if !s.hasLines.Load() {
		return StderrLines{}
	}
	s.pendingMu.Lock()
	defer s.pendingMu.Unlock()
	lines := s.pending
	s.pending = StderrLines{Limit: lines.Limit - len(lines.Text)}
	s.hasLines.Store(false)
	s.isLimitUsed.Store(true)
	return lines
}

// RenewLimit allows the process the full amount of stderr again. Call it when a task is complete.
func (s *RecordStderr) RenewLimit() {
	if !s.isLimitUsed.Load() {
		return
	}
	s.pendingMu.Lock()
	defer s.pendingMu.Unlock()
	s.pending.Limit = s.maxBytes
	s.isLimitUsed.Store(false)
}
