package step

// This file detects windows that are emitted by more than one run. With bounded input, every run emits all of its
// windows. If a later run reads more lines for one of them, that window gets a second row, and the user must be warned.

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
)

// maxStoredWindows is the number of windows that are stored. Those that end last are kept. Each takes 24 bytes.
const maxStoredWindows = 1 << 16

// windowSpan identifies a window as the interval [Start, End). For a session window, that is its time range within one
// group of the aggregate. Fixed windows are numbered consecutively, and window n is [n, n+1) for all groups.
type windowSpan struct {
	Group      uint64 // hash of the group key
	Start, End int64
}

const spanBytes = 3 * 8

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
	e := &EmittedWindows{previous: make([]windowSpan, min(len(stored)/spanBytes, maxStoredWindows))}
	_, _ = binary.Decode(stored, binary.BigEndian, e.previous) // cannot fail: the slice was sized to fit
	slices.SortFunc(e.previous, windowSpan.compare)
	return e
}

// add records the window of a row, and checks whether an earlier run emitted an overlapping one.
func (e *EmittedWindows) add(s windowSpan) {
	if len(e.current) > 0 && e.current[len(e.current)-1] == s {
		return
	}
	next := sort.Search(len(e.previous), func(i int) bool { return e.previous[i].compare(windowSpan{Group: s.Group, Start: s.End}) >= 0 })
	if next > 0 && e.previous[next-1].Group == s.Group && e.previous[next-1].End > s.Start {
		e.repeated++
	}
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

// Bytes returns the stored form: the three fields of each span, as 8 big-endian bytes each.
func (e *EmittedWindows) Bytes() []byte {
	stored, _ := binary.Append(nil, binary.BigEndian, latestSpans(slices.Concat(e.previous, e.current))) // cannot fail: spans have a fixed size
	return stored
}
