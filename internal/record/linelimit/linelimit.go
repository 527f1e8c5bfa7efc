// Package linelimit implements --limit, which makes each tap stop after a given number of lines.
//
// A tap reads blocks of many lines. To stop exactly at the limit, its reader shortens the last block. The position
// after that block is an ordinary one, so the next run continues from there.
//
// However, a block that is read again after a crash must end where it ended the first time. It gets the same record ID,
// so a sink that has the first version would drop the second as a duplicate, even if it held other lines. Therefore:
//
//  1. Before a block is sent, its line cap (the most lines that it may have) is logged in a local file.
//  2. Every later run applies the logged caps when it reads those blocks again.
//  3. A run without a limit logs no caps. If it leaves unacked blocks, the next run cannot tell which blocks those are,
//     and so may not shorten any block.
package linelimit

import (
	"context"
	"sync"
)

// TapQuota is the line quota that all partitions of one tap share. Each partition is read by a source. A source
// reserves lines with SourceQuota.Take before it sends a record, and commits the reservation with SourceQuota.Sent. The
// methods of TapQuota may be called concurrently.
type TapQuota struct {
	run         *Run // shared by all taps of this run; holds the limit and the log of line caps
	countsLines bool // Records are blocks, and each of their lines counts. Otherwise each record counts as one.
	unbounded   bool // The input never ends, so the tap stops as soon as it reaches the limit.

	exhaustedCtx  context.Context // canceled when the tap must stop
	markExhausted context.CancelFunc

	mu             sync.Mutex // protects the fields below
	reservedLines  int64      // lines that have been sent, or are about to be
	sendingSources int        // sources that are between Take and Sent
	quotaExceeded  bool       // A source has read a record that does not fit in the quota.
	oversizeLines  int64      // lines of that record if it could not be shortened; 0 if the quota was simply used up
}

// AfterSpent calls f in its own goroutine when the quota is exhausted and the tap must stop, like context.AfterFunc.
// That never happens if the tap's input ends within the limit.
func (t *TapQuota) AfterSpent(f func()) (stop func() bool) {
	return context.AfterFunc(t.exhaustedCtx, f)
}

// Spent reports whether the quota is exhausted, so that the tap has stopped at its limit. By then, its sources have
// committed all reserved lines.
func (t *TapQuota) Spent() bool { return t.exhaustedCtx.Err() != nil }

// Short returns how many lines the tap has reserved, and why that falls short of the limit, if it does. A tap stops
// early at a record that does not fit in the quota and cannot be shortened. oversizeLines is the number of lines in
// that record, or 0 if there was none.
func (t *TapQuota) Short() (reservedLines, oversizeLines int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reservedLines, t.oversizeLines
}

// remaining returns how many more lines the tap may reserve.
func (t *TapQuota) remaining() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.remainingLocked()
}

func (t *TapQuota) remainingLocked() int64 {
	if t.quotaExceeded {
		return 0
	}
	return t.run.limit - t.reservedLines
}

// maybeExhaustLocked stops the tap if it has reached its limit and no source is still sending. A bounded tap is stopped
// only once it has read a record beyond the limit. If its input ends exactly at the limit, the run finishes normally.
func (t *TapQuota) maybeExhaustLocked() {
	if t.sendingSources == 0 && (t.quotaExceeded || t.unbounded && t.reservedLines == t.run.limit) {
		t.markExhausted()
	}
}

// Decision is the result of SourceQuota.Take. It tells a source what to do with a record that it has read.
type Decision int

const (
	// Send means that the record fits in the quota.
	Send Decision = iota
	// Stop means that the tap has reached its limit. The source waits until its reading is canceled.
	Stop
	// Reread means that another partition has used part of the quota in the meantime. The source exits. The partition is
	// then opened again, and the new source reads a shorter block.
	Reread
)

// SourceQuota is the view of a TapQuota for one source, that is, one generation of a partition. It is not safe for
// concurrent use.
type SourceQuota struct {
	tap         *TapQuota
	id          sourceID
	seq         uint64 // sequence number of the record that is being read
	lineCap     int64  // the most lines that this record may have; 0 for no cap
	isNewBlock  bool   // No earlier run has sent this record, so its cap has yet to be logged.
	unsentLines int64  // lines that are reserved but not yet committed
}

// Source returns the quota for the source with the given ID and generation, whose first record has the sequence number
// nextSeq.
func (t *TapQuota) Source(id, gen, nextSeq uint64) (*SourceQuota, error) {
	s := &SourceQuota{tap: t, id: sourceID{id, gen}}
	return s, t.run.caps.openSource(s.id, nextSeq)
}

// Reading prepares to read the record with sequence number seq, and returns the context to pass to the reader. The
// context carries the record's line cap, which the reader gets from LineCap.
func (s *SourceQuota) Reading(ctx context.Context, seq uint64) context.Context {
	run := s.tap.run
	if !s.tap.countsLines {
		return ctx
	}
	s.seq = seq
	s.lineCap = run.caps.lookup(s.id, seq)
	// If an earlier run left blocks in flight without logging their caps, no block may be shortened.
	s.isNewBlock = s.lineCap == 0 && run.limit > 0 && !run.unloggedBlocksInFlight
	if s.isNewBlock {
		s.lineCap = max(s.tap.remaining(), 1)
	}
	return context.WithValue(ctx, sourceQuotaKey{}, s)
}

// Full reports whether no quota is left, because the tap has reserved all its lines. Any further record is read only to
// find out whether the input has ended.
func (s *SourceQuota) Full() bool { return s.tap.run.limit > 0 && s.tap.remaining() == 0 }

// Take reserves quota for a record with the given number of lines, and logs the line cap of a new block. If it
// returns Send and no error, the caller must assign the record its sequence number and then call Sent.
func (s *SourceQuota) Take(lines int64) (Decision, error) {
	if s.tap.run.limit == 0 {
		return Send, nil
	}
	decision := s.reserve(lines)
	if decision != Send || !s.isNewBlock {
		return decision, nil
	}
	return Send, s.tap.run.caps.add(capEntry{s.id, s.seq, s.lineCap})
}

func (s *SourceQuota) reserve(lines int64) Decision {
	t := s.tap
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.countsLines {
		lines = 1
	}
	remaining := t.remainingLocked()
	switch {
	case lines <= remaining:
		t.reservedLines += lines
		t.sendingSources++
		s.unsentLines = lines
		return Send
	case remaining > 0 && s.isNewBlock && s.lineCap > remaining:
		return Reread
	case remaining > 0:
		t.oversizeLines = lines
	}
	t.quotaExceeded = true
	t.maybeExhaustLocked()
	return Stop
}

// Sent commits the reservation of the last Take. The lines count as sent as soon as the record has been assigned its
// sequence number.
func (s *SourceQuota) Sent() { s.finishReservation(0) }

// Close releases any lines that were reserved but not committed.
func (s *SourceQuota) Close() { s.finishReservation(s.unsentLines) }

// finishReservation ends the current reservation, if any, and returns unsent lines to the quota.
func (s *SourceQuota) finishReservation(unsent int64) {
	if s.unsentLines == 0 {
		return
	}
	s.unsentLines = 0
	t := s.tap
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reservedLines -= unsent
	t.sendingSources--
	t.maybeExhaustLocked()
}

// These types are context keys. The line cap reaches a reader through the context of its Next method, because the
// reader is wrapped by several others.
type (
	sourceQuotaKey    struct{}
	singleLineKey     struct{}
	mayBeShortenedKey struct{}
)

// Opening returns the context in which to reopen a partition whose first block was read before, but is not acked yet.
// MayBeShortened reports true for that context, unless t is nil.
func (t *TapQuota) Opening(ctx context.Context) context.Context {
	if t == nil {
		return ctx
	}
	return context.WithValue(ctx, mayBeShortenedKey{}, true)
}

// MayBeShortened reports whether a limit may have shortened the first block of a partition. A tap needs to know that
// when it reads the block again to verify that its input is unchanged. ctx is the context in which the partition is
// being opened.
func MayBeShortened(ctx context.Context) bool { return ctx.Value(mayBeShortenedKey{}) != nil }

// WithSingleLineBlocks returns a context in which every block is capped at one line.
func WithSingleLineBlocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, singleLineKey{}, true)
}

// LineCap returns the most lines that the block being read may have, or 0 if there is no cap. ctx is the context passed
// to the reader's Next method.
func LineCap(ctx context.Context) int {
	if ctx.Value(singleLineKey{}) != nil {
		return 1
	}
	s, ok := ctx.Value(sourceQuotaKey{}).(*SourceQuota)
	if !ok {
		return 0
	}
	return int(s.lineCap)
}

// LineCapAt is like LineCap, but for the record with sequence number seq. It serves readers that cannot seek, and reach
// their position by splitting the input into the earlier blocks again.
func LineCapAt(ctx context.Context, seq uint64) int {
	s, ok := ctx.Value(sourceQuotaKey{}).(*SourceQuota)
	switch {
	case !ok:
		return 0
	case seq == s.seq:
		return int(s.lineCap)
	}
	return int(s.tap.run.caps.lookup(s.id, seq))
}

// ReadAheadContext returns the context for a reader that splits many records in advance and stores them in a journal.
// Such a reader cannot know in which record the quota will run out. If the run has a limit, each of its records is
// therefore capped at one line.
func ReadAheadContext(ctx context.Context) context.Context {
	s, ok := ctx.Value(sourceQuotaKey{}).(*SourceQuota)
	if !ok || s.tap.run.limit == 0 {
		return ctx
	}
	return WithSingleLineBlocks(ctx)
}
