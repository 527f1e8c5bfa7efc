package docbuffer

// In the pipe of a function or of the calling script, typed values need no section. They have the marker of the pipe, which is
// random and known at both ends, so a row with a timestamp is still only a line.
//
// The process spells the values that it sends as Python does. weir then gives each the spelling of its source (respell.go).

import (
	"bytes"
	"crypto/rand"
	"errors"
	"math"
	"strings"
)

// NewPipeMarker returns a random marker. It has only letters, so that a search for long numbers finds none in it.
func NewPipeMarker() (m Marker) {
	id := m[copy(m[:], typedPrefix):]
	_, _ = rand.Read(id) // never fails
	for i := range id {
		id[i] = 'a' + id[i]%26
	}
	return m
}

// ParsePipeMarker reverses Marker.String.
func ParsePipeMarker(text string) (m Marker, _ error) {
	if text = `"` + text; len(text) != len(m) || !strings.HasPrefix(text, typedPrefix) {
		return m, errors.New("it is not a prefix of typed values")
	}
	return Marker([]byte(text)), nil
}

// String returns what the value of each reference starts with.
func (m Marker) String() string { return string(m[1:]) }

// IsIn reports whether text may have a reference with the marker.
func (m *Marker) IsIn(text []byte) bool { return bytes.Contains(text, m[1:]) }

// AppendForPipe appends text with the marker m in the references of all typed values.
func (m *Marker) AppendForPipe(dst, text []byte, s *Set) []byte {
	start := len(dst)
	dst = append(dst, text...)
	for r := range s.references(text) {
		if r.buffer.Kind == Typed {
			copy(dst[start+r.start:], m[:])
		}
	}
	return dst
}

// A PipeReader turns the typed values that a process has sent into those of a record. It is not safe for concurrent use.
type PipeReader struct {
	Marker Marker // of the pipe
	// Spelling is that of the results. A field of the input keeps its own.
	Spelling Spelling
	// DropsTypes gives the result the JSON of each typed value.
	DropsTypes bool

	marker  Marker // of the previous record
	set     *Set   // with only that marker
	text    []byte
	scratch []byte
}

// Read returns the text of a record for what the process has made of input. The set has the buffers that this adds, or is nil. The
// text is valid until the next call. seed is for Set.Marker.
func (p *PipeReader) Read(sent, input []byte, inputBuffers *Set, seed uint64) ([]byte, *Set) {
	if marker := inputBuffers.Marker(seed); p.set == nil || marker != p.marker {
		p.marker, p.set = marker, NewSet(marker.Buffer())
	}
	spellings := inputBuffers.spellingsOtherThan(p.Spelling, input)
	text, copied, numbers, hasTypedValue := p.text[:0], 0, (*Set)(nil), false
	var durations map[string]Value
	add := func(start, end int, name []byte) {
		reference := sent[start:end]
		if !bytes.HasPrefix(reference, p.Marker[:]) || textSeparator(reference) < 0 {
			return
		}
		text, copied = append(text, sent[copied:start]...), end
		v := parseValue(reference)
		spelling, isOfInput := spellings[string(name)]
		if !isOfInput {
			spelling = p.Spelling
		}
		isName := bytes.HasPrefix(sent[end:], []byte(":"))
		if f, isNumber := v.nonFinite(); isNumber && !isName && (spelling == AsPython || spelling == AsPostgres && !isOfInput) {
			number := NewNumber(f)
			text, numbers = number.AppendReference(text), numbers.With(NewSet(number))
			return
		}
		if v.Type == Duration && durations == nil {
			durations = inputBuffers.durationsOfTaps(input)
		}
		if same, isOfTap := durations[string(v.Text)]; isOfTap && v.Type == Duration && !isName {
			v = same
		} else if v.Spelling == AsPython {
			v, p.scratch = v.respelled(spelling, isName, p.scratch[:0])
		}
		if p.DropsTypes {
			text = v.AppendJSON(text)
		} else {
			text, hasTypedValue = p.marker.appendValue(text, v), true
		}
	}
	if spellings != nil {
		for l := range leavesOf(sent) {
			add(l.start, l.end, l.name)
		}
	} else {
		for start, end := range stringsStartingWith(sent, p.Marker[:]) {
			add(start, end, nil)
		}
	}
	if p.text = append(text, sent[copied:]...); !hasTypedValue {
		return p.text, numbers
	}
	return p.text, Union(numbers, p.set)
}

// nonFinite returns the number for a NaN or an infinity that a Python process has sent.
func (v Value) nonFinite() (_ float64, ok bool) {
	if v.Type != Float || v.Spelling != AsPython {
		return 0, false
	}
	f, ok := nonFiniteByText[string(v.Text)]
	return f, ok
}

// nonFiniteByText has the NaN of Python, since Go's own has one more bit set.
var nonFiniteByText = map[string]float64{"NaN": math.Float64frombits(0x7ff8 << 48), "Infinity": math.Inf(1), "-Infinity": math.Inf(-1)}

// NonFiniteNumber returns the buffer for the text NaN, Infinity or -Infinity.
func NonFiniteNumber(text string) Buffer { return NewNumber(nonFiniteByText[text]) }

// spellingsOtherThan returns the spelling of each field of text that has a typed value, or nil if all have the usual one.
func (s *Set) spellingsOtherThan(usual Spelling, text []byte) map[string]Spelling {
	needsNames := false
	for r := range s.references(text) {
		if r.buffer.Kind == Typed {
			v := r.value(text)
			needsNames = needsNames || v.Spelling != usual && v.Type != Cell || v.Type == Float && v.IsString && usual == AsPostgres
		}
	}
	if !needsNames {
		return nil
	}
	spellings := make(map[string]Spelling)
	for l := range leavesOf(text) {
		if v, isTyped := s.TypedValue(text[l.start:l.end]); isTyped && v.Type != Cell {
			spellings[string(l.name)] = v.Spelling
		}
	}
	return spellings
}

// durationsOfTaps returns the durations in text that have a text of their own, by their form in ISO 8601. That text cannot be
// computed, since it may count any unit.
func (s *Set) durationsOfTaps(text []byte) map[string]Value {
	durations := make(map[string]Value)
	for r := range s.references(text) {
		if r.buffer.Kind == Typed && r.value(text).Type == Duration {
			durations[string(r.value(text).Detail)] = r.value(text)
		}
	}
	return durations
}
