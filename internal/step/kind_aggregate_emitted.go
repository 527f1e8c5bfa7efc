package step

// This file detects windows that are emitted by more than one run. An aggregate emits one row of results for each window
// and group. With bounded input, every run emits all of its windows when the input ends. If a later run reads more lines
// for one of them, the output gets a second row for that window instead of an updated one, and the user must be warned.

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
)

// maxStoredWindows limits the windows that are remembered for the next run. Those that end last are kept. Each takes 24 bytes.
const maxStoredWindows = 1 << 16

// windowSpan identifies a window as the interval [Start, End). An aggregate has one of two kinds of windows:
//
//   - A session window ends when the lines of a group pause. Its span is its time range, within that group.
//   - Fixed windows are the same for all groups. They are numbered consecutively, and window n has the span [n, n+1).
type windowSpan struct {
	Group      uint64 // hash of the values by which the aggregate groups its lines
	Start, End int64
}

const encodedSpanBytes = 3 * 8

func (s windowSpan) compare(other windowSpan) int {
	return cmp.Or(cmp.Compare(s.Group, other.Group), cmp.Compare(s.Start, other.Start))
}

// EmittedWindows is the set of windows for which an aggregate has emitted rows, in earlier runs and in this one. It
// does no I/O.
type EmittedWindows struct {
	previous []windowSpan // from earlier runs; sorted
	current  []windowSpan // from this run

	repeated int // windows of this run that overlap one in previous
}

// ParseEmittedWindows decodes the result of Bytes. Corrupt data yields fewer windows and no error, since the worst
// outcome is a missed warning.
func ParseEmittedWindows(stored []byte) *EmittedWindows {
	e := &EmittedWindows{previous: make([]windowSpan, min(len(stored)/encodedSpanBytes, maxStoredWindows))}
	_, _ = binary.Decode(stored, binary.BigEndian, e.previous) // cannot fail: the slice was sized to fit
	slices.SortFunc(e.previous, windowSpan.compare)
	return e
}

// add records the window of a row, and checks whether an earlier run emitted an overlapping one.
func (e *EmittedWindows) add(s windowSpan) {
	if len(e.current) > 0 && e.current[len(e.current)-1] == s {
		return
	}
	// Find the first earlier window that starts at or after the end of s. Only the one before it needs to be checked.
	firstAfter := sort.Search(len(e.previous), func(i int) bool { return e.previous[i].compare(windowSpan{Group: s.Group, Start: s.End}) >= 0 })
	if firstAfter > 0 && e.previous[firstAfter-1].Group == s.Group && e.previous[firstAfter-1].End > s.Start {
		e.repeated++
	}
	// Bound the memory. Letting the list grow to twice the limit makes the sorting rare.
	if len(e.current) == 2*maxStoredWindows {
		e.current = latestSpans(e.current)
	}
	e.current = append(e.current, s)
}

// latestSpans returns the maxStoredWindows distinct spans that end last. It reorders its argument.
func latestSpans(spans []windowSpan) []windowSpan {
	slices.SortFunc(spans, func(a, b windowSpan) int { return cmp.Or(cmp.Compare(b.End, a.End), a.compare(b)) })
	spans = slices.Compact(spans)
	return spans[:min(len(spans), maxStoredWindows)]
}

// NumRepeated returns the number of windows of this run that an earlier run also emitted.
func (e *EmittedWindows) NumRepeated() int { return e.repeated }

// Bytes returns the stored form: the three fields of each span, as 8 big-endian bytes each. It leaves an eighth of
// maxStoredWindows free, for the next runs to append to.
func (e *EmittedWindows) Bytes() []byte {
	spans := latestSpans(slices.Concat(e.previous, e.current))
	return encodeSpans(spans[:min(len(spans), maxStoredWindows-maxStoredWindows/8)])
}

// Suffix returns the windows of this run, and whether they can be appended to the stored form that e was parsed from.
func (e *EmittedWindows) Suffix(stored []byte) (_ []byte, fits bool) {
	e.current = latestSpans(e.current)
	isIntact := len(stored) == len(e.previous)*encodedSpanBytes
	return encodeSpans(e.current), isIntact && len(e.previous)+len(e.current) <= maxStoredWindows
}

func encodeSpans(spans []windowSpan) []byte {
	stored, _ := binary.Append(nil, binary.BigEndian, spans) // cannot fail: spans have a fixed size
	return stored
}
