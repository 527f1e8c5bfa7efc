package step

// Over input that ends, each run emits all its windows. So a later run may give a window a second row, and must say so.

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
)

// spansMax is how many windows a total remembers: those that end last. Each takes 24 bytes.
const spansMax = 1 << 16

// span is the time of a session, or the number of a fixed window as a span of length 1. Those are the same for all groups.
type span struct {
	Group      uint64 // a hash
	Start, End int64
}

const spanBytes = 3 * 8

func (s span) compare(other span) int {
	return cmp.Or(cmp.Compare(s.Group, other.Group), cmp.Compare(s.Start, other.Start))
}

// EmittedWindows is the windows that the results of a total have had. It is pure.
type EmittedWindows struct {
	earlier []span // sorted
	added   []span

	continued int
}

// ParseEmittedWindows reads what Bytes has returned. It takes damaged bytes for fewer windows, which can only cost a warning.
func ParseEmittedWindows(stored []byte) *EmittedWindows {
	e := &EmittedWindows{earlier: make([]span, min(len(stored)/spanBytes, spansMax))}
	_, _ = binary.Decode(stored, binary.BigEndian, e.earlier) // The length fits.
	slices.SortFunc(e.earlier, span.compare)
	return e
}

// add notes the window of a row.
func (e *EmittedWindows) add(s span) {
	if len(e.added) > 0 && e.added[len(e.added)-1] == s {
		return
	}
	next := sort.Search(len(e.earlier), func(i int) bool { return e.earlier[i].compare(span{Group: s.Group, Start: s.End}) >= 0 })
	if next > 0 && e.earlier[next-1].Group == s.Group && e.earlier[next-1].End > s.Start {
		e.continued++
	}
	if len(e.added) == 2*spansMax {
		e.added = latest(e.added)
	}
	e.added = append(e.added, s)
}

// latest returns the spansMax spans that end last, each once.
func latest(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Or(cmp.Compare(b.End, a.End), a.compare(b)) })
	spans = slices.Compact(spans)
	return spans[:min(len(spans), spansMax)]
}

// NumRepeated returns how many windows of the last result an earlier one had too.
func (e *EmittedWindows) NumRepeated() int { return e.continued }

// Bytes returns the stored form: the fields of each span, each as 8 bytes, big-endian.
func (e *EmittedWindows) Bytes() []byte {
	stored, _ := binary.Append(nil, binary.BigEndian, latest(slices.Concat(e.earlier, e.added))) // Its size is fixed.
	return stored
}
