// Package linelimit counts the lines that each tap may read in a run with --limit.
//
// The last block of a tap is cut short by its reader, so its position is an ordinary one, and the next run continues there. But a block
// that is read again must end where it did, or sinks would take other lines for its duplicate. So the most lines of each block are
// noted on disk before it is sent, and every later run cuts by these notes. A run without a limit notes nothing. If it leaves blocks in
// flight, no block may be cut short.
package linelimit

import (
	"context"
	"sync"
)

// Tap is the quota of all partitions of one tap. Its methods may be called concurrently.
type Tap struct {
	run     *Run
	blocks  bool // Each line of a record counts. Otherwise each record does.
	endless bool

	spent context.Context
	spend context.CancelFunc

	mu       sync.Mutex
	taken    int64 // So many lines are sent, or about to be.
	sending  int   // So many sources are between Take and Sent.
	more     bool  // A source has a record for which there is no room.
	oversize int64 // That record has so many lines, and cannot be cut. It is 0 if the quota is used up.
}

// AfterSpent calls f in a goroutine when the tap must stop, as context.AfterFunc does. A tap whose input ends within the limit never must.
func (t *Tap) AfterSpent(f func()) (stop func() bool) { return context.AfterFunc(t.spent, f) }

// Spent reports whether the tap has stopped at its limit. All that it has taken is then counted by its sources.
func (t *Tap) Spent() bool { return t.spent.Err() != nil }

// Short returns how many lines the tap has taken, and those of a record that has stopped it before its limit, or 0.
func (t *Tap) Short() (taken, record int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.taken, t.oversize
}

// left is how many more lines the tap may take.
func (t *Tap) left() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.leftLocked()
}

func (t *Tap) leftLocked() int64 {
	if t.more {
		return 0
	}
	return t.run.limit - t.taken
}

// settleLocked stops the tap if that is due. A finite one first looks whether its input has ended, since the run has then finished.
func (t *Tap) settleLocked() {
	if t.sending == 0 && (t.more || t.endless && t.taken == t.run.limit) {
		t.spend()
	}
}

// Verdict says what a source does with a record that it has read.
type Verdict int

const (
	Send   Verdict = iota
	Stop           // The tap has its lines. The source waits until its reading is ended.
	Reread         // Another partition has taken lines meanwhile. The source ends, so that the next one cuts a shorter block.
)

// Source is the quota of one generation of a partition. One goroutine uses it.
type Source struct {
	tap     *Tap
	id      sourceID
	seq     uint64 // of the record that is being read
	most    int64  // That record may have so many lines; 0 means any number.
	fresh   bool   // No run has sent it before.
	sending int64  // So many lines are taken and not yet sent.
}

// Source returns the quota of a reader whose first record gets the number next.
func (t *Tap) Source(id, gen, next uint64) (*Source, error) {
	s := &Source{tap: t, id: sourceID{id, gen}}
	return s, t.run.notes.begin(s.id, next)
}

// Reading returns the context in which the record of that number is read.
func (s *Source) Reading(ctx context.Context, seq uint64) context.Context {
	run := s.tap.run
	if !s.tap.blocks {
		return ctx
	}
	s.seq = seq
	s.most = run.notes.most(s.id, seq)
	s.fresh = s.most == 0 && run.limit > 0 && !run.pinned
	if s.fresh {
		s.most = max(s.tap.left(), 1)
	}
	return context.WithValue(ctx, sourceKey{}, s)
}

// Full reports whether the tap has taken all its lines, so that a further record is read only to see whether the input has ended.
func (s *Source) Full() bool { return s.tap.run.limit > 0 && s.tap.left() == 0 }

// Take counts a record of so many lines. After Send without an error, the caller numbers the record and calls Sent.
func (s *Source) Take(lines int64) (Verdict, error) {
	if s.tap.run.limit == 0 {
		return Send, nil
	}
	verdict := s.take(lines)
	if verdict != Send || !s.fresh {
		return verdict, nil
	}
	return Send, s.tap.run.notes.add(note{s.id, s.seq, s.most})
}

func (s *Source) take(lines int64) Verdict {
	t := s.tap
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.blocks {
		lines = 1
	}
	left := t.leftLocked()
	switch {
	case lines <= left:
		t.taken += lines
		t.sending++
		s.sending = lines
		return Send
	case left > 0 && s.fresh && s.most > left:
		return Reread
	case left > 0:
		t.oversize = lines
	}
	t.more = true
	t.settleLocked()
	return Stop
}

// Sent says that the record of the last Take is numbered.
func (s *Source) Sent() { s.end(0) }

// Close gives back the lines of a record that was taken and not sent.
func (s *Source) Close() { s.end(s.sending) }

func (s *Source) end(unsent int64) {
	if s.sending == 0 {
		return
	}
	s.sending = 0
	t := s.tap
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken -= unsent
	t.sending--
	t.settleLocked()
}

// A reader is wrapped by several others, so the context of its Next brings it the quota.
type (
	sourceKey struct{}
	singleKey struct{}
	mayCutKey struct{}
)

// Opening returns the context in which a partition is opened again at its start. t may be nil.
func (t *Tap) Opening(ctx context.Context) context.Context {
	if t == nil {
		return ctx
	}
	return context.WithValue(ctx, mayCutKey{}, true)
}

// MayBeShortened reports whether a limit may have cut the first block of a partition short. ctx is that in which it is opened.
func MayBeShortened(ctx context.Context) bool { return ctx.Value(mayCutKey{}) != nil }

// WithSingleLineBlocks returns a context in which each block has one line.
func WithSingleLineBlocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, singleKey{}, true)
}

// LineCap returns the most lines of the block that a reader cuts now, or 0 if it may have any number. ctx is that of Next.
func LineCap(ctx context.Context) int {
	if ctx.Value(singleKey{}) != nil {
		return 1
	}
	s, ok := ctx.Value(sourceKey{}).(*Source)
	if !ok {
		return 0
	}
	return int(s.most)
}

// LineCapAt is Lines for a reader that also cuts earlier records again, to find its place. seq is the number of the record.
func LineCapAt(ctx context.Context, seq uint64) int {
	s, ok := ctx.Value(sourceKey{}).(*Source)
	switch {
	case !ok:
		return 0
	case seq == s.seq:
		return int(s.most)
	}
	return int(s.tap.run.notes.most(s.id, seq))
}

// ReadAheadContext returns the context for a reader that cuts many records at once, and keeps them in a journal. With a limit, each has one line.
func ReadAheadContext(ctx context.Context) context.Context {
	s, ok := ctx.Value(sourceKey{}).(*Source)
	if !ok || s.tap.run.limit == 0 {
		return ctx
	}
	return WithSingleLineBlocks(ctx)
}
