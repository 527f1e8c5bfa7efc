package worker

// What the branches of a fork have changed in a document. Pure. DESIGN.md has the rules.

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"

	"github.com/zeebo/xxh3"
)

// changes says how a document has become another one, which has the same fields in the same places, and perhaps more behind them.
// It travels to the merge as a note (stream.Noter).
type changes struct {
	from, to uint64 // sums of the two bodies; 0: not known
	fields   int    // that the first document has
	written  []span // the places of those that were overwritten; they may overlap
	// old has the sum of the first value of each overwritten field, by the sum of its name. It holds also where from is not known.
	old  map[uint32]uint32
	sent []uint32 // a sum of each field of the first document, with its name; nil: not known
}

// span is the places from one to below the other.
type span struct{ from, to int }

// bodySum is never 0. It has 48 bits, so that the note of a role which only adds fields takes two steps of a trail.
func bodySum(body []byte) uint64 { return xxh3.Hash(body)>>16 | 1 }

// changesOf compares two documents. The second begins with the fields of the first.
func changesOf(before, after []member) changes {
	c := changes{fields: len(before)}
	for i, m := range before {
		if m.value == after[i].value {
			continue
		}
		if n := len(c.written); n > 0 && c.written[n-1].to == i {
			c.written[n-1].to++
		} else {
			c.written = append(c.written, span{i, i + 1})
		}
		c.keepOld(m.nameSum(), m.valueSum())
	}
	return c
}

// sumsOf returns changes.sent for a note that has so much room. Only the first note of a record has it.
func sumsOf(document []member, room int) (sums []uint32) {
	if room < notesRoom || len(document) > sumsMax {
		return nil
	}
	sums = make([]uint32, len(document))
	for i := range document {
		sums[i] = document[i].sum()
	}
	return sums
}

// keepOld notes the value of a field, unless an older one is known.
func (c *changes) keepOld(name, value uint32) {
	if c.old == nil {
		c.old = make(map[uint32]uint32)
	}
	if _, known := c.old[name]; !known {
		c.old[name] = value
	}
}

// learn takes over what other changes know of old values.
func (c *changes) learn(other changes) {
	for name, value := range other.old {
		c.keepOld(name, value)
	}
}

// then adds the changes that came next.
func (c *changes) then(next changes) {
	c.to, c.written = next.to, append(c.written, next.written...)
	c.learn(next)
}

// overwritten says for each of so many places whether its field was overwritten.
func (c *changes) overwritten(places int) []bool {
	is := make([]bool, places)
	for _, s := range c.written {
		for i := s.from; i < min(s.to, places); i++ {
			is[i] = true
		}
	}
	return is
}

// The bits of a note's first byte. The first is in each note. Where a note has no places, it has nothing else.
const (
	noteVersion = 1 << iota
	notePlaces
	// noteLeast is the room that a note leaves for a later one to say that it had none: one step of a trail, in bytes.
	noteLeast = 7
	// notesRoom is what stream gives all notes of a record, in bytes. sumsMax is how many fields may have their sums in one: under half of it.
	notesRoom, sumsMax = 560, 64
)

// note encodes as much of the changes as has room. Old values may take half of the room, since more roles may follow. It is the flags,
// two sums of 6 bytes, and varints: fields, the number of spans, the gap before each and its length, the number of sums of fields
// and 4 bytes for each, the number of old values and 8 bytes for each. Zeros at the end are left out.
func (c *changes) note(room int) []byte {
	b := []byte{noteVersion | notePlaces}
	for _, sum := range []uint64{c.from, c.to} {
		b = append(b, binary.BigEndian.AppendUint64(nil, sum)[2:]...)
	}
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.fields)), uint64(len(c.written)))
	at := 0
	for _, s := range c.written {
		b = binary.AppendUvarint(binary.AppendVarint(b, int64(s.from-at)), uint64(s.to-s.from))
		at = s.to
	}
	if len(b)+noteLeast > room {
		return []byte{noteVersion}
	}
	places := len(b)
	if b = append(b, 0); room >= notesRoom && len(b)+4*len(c.sent)+noteLeast <= room {
		b[places] = byte(len(c.sent))
		for _, sum := range c.sent {
			b = binary.BigEndian.AppendUint32(b, sum)
		}
	}
	if len(c.old) > 0 && places+1+8*len(c.old) > (room-len(b)+places)/2 {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(c.old)))
	for _, name := range slices.Sorted(maps.Keys(c.old)) {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, name), c.old[name])
	}
	return []byte(strings.TrimRight(string(b), "\x00"))
}

// noteReader reads a note, and zeros behind its end.
type noteReader []byte

func (r *noteReader) fixed(bytes int) (n uint64) {
	for range bytes {
		if n <<= 8; len(*r) > 0 {
			n, *r = n|uint64((*r)[0]), (*r)[1:]
		}
	}
	return n
}

// number reads a varint of at most 28 bits: more than a record has fields.
func (r *noteReader) number() (n int) {
	for shift := 0; shift < 28; shift += 7 {
		b := int(r.fixed(1))
		if n |= b & 0x7f << shift; b < 0x80 {
			break
		}
	}
	return n
}

// parseNote decodes a note. One that it does not understand says nothing.
func parseNote(note []byte) (c changes) {
	r := noteReader(note)
	if r.fixed(1) != noteVersion|notePlaces {
		return c
	}
	c.from, c.to, c.fields = r.fixed(6), r.fixed(6), r.number()
	at := 0
	for range min(r.number(), len(note)) {
		gap := r.number()
		from := max(at+(gap>>1^-(gap&1)), 0)
		at = from + r.number()
		c.written = append(c.written, span{from, at})
	}
	for range min(r.number(), sumsMax) {
		c.sent = append(c.sent, uint32(r.fixed(4)))
	}
	for range min(r.number(), len(note)) {
		c.keepOld(uint32(r.fixed(4)), uint32(r.fixed(4)))
	}
	return c
}

// history returns what the notes of a part say, in stretches: between two of them a role without a note has changed the document. The last
// stretch ends with the body. Without notes the body is as it has been.
func history(notes [][]byte, body []byte) (stretches []changes) {
	add := func(c changes) {
		if n := len(stretches); n > 0 && c.from != 0 && stretches[n-1].to == c.from {
			stretches[n-1].then(c)
		} else {
			stretches = append(stretches, c)
		}
	}
	for _, note := range notes {
		add(parseNote(note))
	}
	sum := bodySum(body)
	add(changes{from: sum, to: sum, fields: math.MaxInt})
	return stretches
}

func (m *member) sum() uint32 {
	return uint32(xxh3.HashStringSeed(plain(m.value), xxh3.HashString(m.key)))
}

func (m *member) nameSum() uint32 { return uint32(xxh3.HashString(m.key)) }

func (m *member) valueSum() uint32 { return uint32(xxh3.HashString(plain(m.value))) }

// plain returns one spelling for all that mean the same JSON value. A program that prints a field as it has read it may
// change blanks, escapes, the order of members, and 1.50 to 1.5.
func plain(value string) string {
	switch first := value[0]; {
	case first == '"' && !strings.Contains(value, `\`), first == 't', first == 'f', first == 'n':
		return value
	case first != '"' && first != '{' && first != '[':
		return plainNumber(value)
	}
	return string(appendPlain(nil, []byte(value), plainDepthMax))
}

// floatDigits is how many digits a float64 tells apart in any case (DBL_DIG).
const floatDigits = 15

func plainNumber(number string) string {
	if len(number) > floatDigits || !strings.ContainsAny(number, ".eE") {
		return number
	}
	f, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return number
	}
	return strconv.FormatFloat(f, 'g', floatDigits, 64)
}

// plainDepthMax is how deep values are respelled. Each level is a pass over its text.
const plainDepthMax = 100

// appendPlain appends the plain spelling of a value. Nodes of all versions compare its sums, so it must not change.
func appendPlain(dst, value []byte, depth int) []byte {
	switch first := value[0]; {
	case first == '"':
		return append(append(append(dst, '"'), quoted.Replace(string(fieldpath.AppendUnquoted(nil, value)))...), '"')
	case first == '-', first-'0' <= 9:
		return append(dst, plainNumber(string(value))...)
	case first == '[' && depth > 0:
		dst = append(dst, '[')
		for _, item := range fieldpath.Members(value) {
			dst = append(appendPlain(dst, item, depth-1), ',')
		}
		return append(dst, ']')
	case first == '{' && depth > 0:
		type pair struct{ name, value []byte }
		pairs := make([]pair, 0, usualMembers)
		for name, value := range fieldpath.Members(value) {
			pairs = append(pairs, pair{name, value})
		}
		slices.SortStableFunc(pairs, func(a, b pair) int { return bytes.Compare(a.name, b.name) })
		dst = append(dst, '{')
		for i, p := range pairs {
			if i == len(pairs)-1 || !bytes.Equal(p.name, pairs[i+1].name) { // Of two with one name, the later one counts.
				dst = append(appendPlain(strconv.AppendQuote(dst, string(p.name)), p.value, depth-1), ',')
			}
		}
		return append(dst, '}')
	}
	return append(dst, value...)
}

// quoted escapes only what a JSON string cannot have as it is, so a string without escapes is plain already.
var quoted = strings.NewReplacer(`\`, `\\`, `"`, `\"`)
