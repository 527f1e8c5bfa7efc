package docmerge

// This file tracks what each branch of a fork has changed in a JSON document. A merge does not receive the original
// document, so it needs this information to distinguish a changed field from one that was merely passed through. The
// code performs no I/O. DESIGN.md has the merge rules.
//
// A role reports its changes in an annotation: a few bytes that are attached to the record and invisible to programs.
// Annotations are stored as extra elements of the record's sequence path, which travels to the merge anyway. Each
// element holds 7 bytes, and all roles of a branch share a limited total.
//
// A field is a top-level member of a document, and the type jsonMember holds its name and value.

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/record/docbuffer"

	"github.com/zeebo/xxh3"
)

// changeSet describes how a role turned its input, the base document, into a new one. The new document has the base's
// fields at the same indexes, and possibly more after them. An annotation is an encoded changeSet.
type changeSet struct {
	baseBodyHash, newBodyHash uint64       // hashes of the base body and the new body; 0 if unknown
	baseFields                int          // number of fields in the base document
	overwritten               []indexRange // indexes of the overwritten fields; ranges may overlap
	// oldValueHashes maps the hash of each overwritten field's name to the hash of its earliest known value. Unlike the
	// indexes above, it does not depend on the layout of the base document, so it is valid even if baseBodyHash is unknown.
	oldValueHashes map[uint32]uint32
	// baseFieldHashes has a hash of the name and value of each field of the base document, by which the merge recognizes
	// the fields that no branch has changed. It is nil if unknown.
	baseFieldHashes []uint32
}

// indexRange is the half-open range of field indexes [from, to).
type indexRange struct{ from, to int }

// hashBody returns a hash that is never 0. It has only 48 bits, so that the annotation of a role that only adds fields
// fits into two elements of the sequence path.
func hashBody(body []byte) uint64 { return xxh3.Hash(body)>>16 | 1 }

// diffMembers compares two documents. after must start with the fields of before, in the same order.
func diffMembers(before, after []jsonMember) changeSet {
	c := changeSet{baseFields: len(before)}
	for i, m := range before {
		if m.value == after[i].value {
			continue
		}
		if n := len(c.overwritten); n > 0 && c.overwritten[n-1].to == i {
			c.overwritten[n-1].to++
		} else {
			c.overwritten = append(c.overwritten, indexRange{i, i + 1})
		}
		c.recordOldValue(m.nameHash(), m.valueHash())
	}
	return c
}

// hashFields returns the value for changeSet.baseFieldHashes, or nil if the document has too many fields. Only a
// record's first annotation gets field hashes. capacity is the number of bytes that are left for annotations, so it is
// below the maximum for all later ones, and their result is nil.
func hashFields(document []jsonMember, capacity int) (hashes []uint32) {
	if capacity < annotationBytesMax || len(document) > maxHashedFields {
		return nil
	}
	hashes = make([]uint32, len(document))
	for i := range document {
		hashes[i] = document[i].hash()
	}
	return hashes
}

// recordOldValue stores the hash of a field's value, unless an earlier value is already known.
func (c *changeSet) recordOldValue(name, value uint32) {
	if c.oldValueHashes == nil {
		c.oldValueHashes = make(map[uint32]uint32)
	}
	if _, known := c.oldValueHashes[name]; !known {
		c.oldValueHashes[name] = value
	}
}

// addOldValues copies the old values that other knows and c does not.
func (c *changeSet) addOldValues(other changeSet) {
	for name, value := range other.oldValueHashes {
		c.recordOldValue(name, value)
	}
}

// extend appends the changes that were made directly after c.
func (c *changeSet) extend(next changeSet) {
	c.newBodyHash, c.overwritten = next.newBodyHash, append(c.overwritten, next.overwritten...)
	c.addOldValues(next)
}

// overwrittenMask reports, for each of the first n field indexes, whether that field was overwritten.
func (c *changeSet) overwrittenMask(n int) []bool {
	mask := make([]bool, n)
	for _, s := range c.overwritten {
		for i := s.from; i < min(s.to, n); i++ {
			mask[i] = true
		}
	}
	return mask
}

// The flags in an annotation's first byte, and the size limits of annotations.
const (
	// flagFormatVersion identifies this version of the format, and is always set.
	flagFormatVersion = 1 << iota
	// flagHasChangeSet means that an encoded changeSet follows. If that did not fit, the annotation is the first byte alone.
	flagHasChangeSet
	// minAnnotationBytes is the size of the smallest annotation, one element of a sequence path. Each annotation leaves
	// that much space free, so that a later one can at least record that it did not fit.
	minAnnotationBytes = 7
	// annotationBytesMax is the space that the data path allows for all annotations of a record. maxHashedFields is
	// how many field hashes one annotation may hold, which take less than half of that space.
	annotationBytesMax, maxHashedFields = 560, 64
)

// encodeAnnotation serializes as much of the change set as fits into capacity bytes. Old values may use only half of
// the space, because further roles may follow. Counts and ranges are varints, and trailing zeros are omitted:
//
//	flags (1 byte), baseBodyHash (6 bytes), newBodyHash (6 bytes), baseFields
//	number of ranges, then the gap before each range and its length
//	number of field hashes, then 4 bytes for each
//	number of old values, then 8 bytes for each
func (c *changeSet) encodeAnnotation(capacity int) []byte {
	b := []byte{flagFormatVersion | flagHasChangeSet}
	for _, hash := range []uint64{c.baseBodyHash, c.newBodyHash} {
		b = append(b, binary.BigEndian.AppendUint64(nil, hash)[2:]...)
	}
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.baseFields)), uint64(len(c.overwritten)))
	prevEnd := 0
	for _, s := range c.overwritten {
		b = binary.AppendUvarint(binary.AppendVarint(b, int64(s.from-prevEnd)), uint64(s.to-s.from))
		prevEnd = s.to
	}
	if len(b)+minAnnotationBytes > capacity {
		return []byte{flagFormatVersion}
	}
	rangesEnd := len(b)
	// The appended 0 is the number of field hashes, which is overwritten if they are included.
	if b = append(b, 0); capacity >= annotationBytesMax && len(b)+4*len(c.baseFieldHashes)+minAnnotationBytes <= capacity {
		b[rangesEnd] = byte(len(c.baseFieldHashes))
		for _, hash := range c.baseFieldHashes {
			b = binary.BigEndian.AppendUint32(b, hash)
		}
	}
	// Omit the old values if the annotation would take more than half of the capacity with them. The field hashes are
	// left out of that comparison: their size, len(b)-rangesEnd, is subtracted from the capacity instead.
	if len(c.oldValueHashes) > 0 && rangesEnd+1+8*len(c.oldValueHashes) > (capacity-len(b)+rangesEnd)/2 {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(c.oldValueHashes)))
	for _, name := range slices.Sorted(maps.Keys(c.oldValueHashes)) {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, name), c.oldValueHashes[name])
	}
	return []byte(strings.TrimRight(string(b), "\x00"))
}

// annotationReader consumes an annotation. Past the end it returns zeros, which the encoder omits.
type annotationReader []byte

// readFixed reads a big-endian integer of the given number of bytes.
func (r *annotationReader) readFixed(bytes int) (n uint64) {
	for range bytes {
		if n <<= 8; len(*r) > 0 {
			n, *r = n|uint64((*r)[0]), (*r)[1:]
		}
	}
	return n
}

// readUvarint reads a varint of at most 28 bits, which exceeds the number of fields in any record.
func (r *annotationReader) readUvarint() (n int) {
	for shift := 0; shift < 28; shift += 7 {
		b := int(r.readFixed(1))
		if n |= b & 0x7f << shift; b < 0x80 {
			break
		}
	}
	return n
}

// decodeChangeSet decodes an annotation. One with unknown flags yields the zero changeSet, which carries no
// information.
func decodeChangeSet(annotation []byte) (c changeSet) {
	r := annotationReader(annotation)
	if r.readFixed(1) != flagFormatVersion|flagHasChangeSet {
		return c
	}
	c.baseBodyHash, c.newBodyHash, c.baseFields = r.readFixed(6), r.readFixed(6), r.readUvarint()
	prevEnd := 0
	for range min(r.readUvarint(), len(annotation)) {
		gap := r.readUvarint()
		from := max(prevEnd+(gap>>1^-(gap&1)), 0) // the gap is zigzag-encoded
		prevEnd = from + r.readUvarint()
		c.overwritten = append(c.overwritten, indexRange{from, prevEnd})
	}
	for range min(r.readUvarint(), maxHashedFields) {
		c.baseFieldHashes = append(c.baseFieldHashes, uint32(r.readFixed(4)))
	}
	for range min(r.readUvarint(), len(annotation)) {
		c.recordOldValue(uint32(r.readFixed(4)), uint32(r.readFixed(4)))
	}
	return c
}

// changeHistory decodes the annotations of a record that has reached a merge with the given body. It combines
// consecutive change sets into segments, as long as each starts from the document that the previous one produced. A new
// segment therefore starts wherever a role changed the document without leaving an annotation. The last segment ends at
// body. If there are no annotations, the only segment says that body is unchanged.
func changeHistory(annotations [][]byte, body []byte) (segments []changeSet) {
	add := func(c changeSet) {
		if n := len(segments); n > 0 && c.baseBodyHash != 0 && segments[n-1].newBodyHash == c.baseBodyHash {
			segments[n-1].extend(c)
		} else {
			segments = append(segments, c)
		}
	}
	for _, annotation := range annotations {
		add(decodeChangeSet(annotation))
	}
	hash := hashBody(body)
	// Append a change set that changes nothing in body. Fields at indexes from baseFields on count as added, so MaxInt
	// means that there are none.
	add(changeSet{baseBodyHash: hash, newBodyHash: hash, baseFields: math.MaxInt})
	return segments
}

// hash covers both the member's name and its canonical value.
func (m *jsonMember) hash() uint32 {
	return uint32(xxh3.HashStringSeed(canonicalJSON(m.value), xxh3.HashString(m.key)))
}

func (m *jsonMember) nameHash() uint32 { return uint32(xxh3.HashString(m.key)) }

func (m *jsonMember) valueHash() uint32 { return uint32(xxh3.HashString(canonicalJSON(m.value))) }

// canonicalJSON returns the same text for all encodings of one JSON value. A program that merely passes a field through
// may still change white space, escapes, the order of members, or 1.50 to 1.5. It also drops types.
func canonicalJSON(value string) string {
	if strings.Contains(value, "weir-") {
		value = string(docbuffer.StripTypes([]byte(value)))
	}
	switch first := value[0]; {
	case first == '"' && !strings.Contains(value, `\`), first == 't', first == 'f', first == 'n':
		return value
	case first != '"' && first != '{' && first != '[':
		return canonicalNumber(value)
	}
	return string(appendCanonical(nil, []byte(value), maxCanonicalDepth))
}

// floatDigits is the number of decimal digits that a float64 always preserves (DBL_DIG).
const floatDigits = 15

func canonicalNumber(number string) string {
	if len(number) > floatDigits || !strings.ContainsAny(number, ".eE") {
		return number
	}
	f, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return number
	}
	return strconv.FormatFloat(f, 'g', floatDigits, 64)
}

// maxCanonicalDepth limits the nesting depth to which values are canonicalized, because each level is another pass over
// the text.
const maxCanonicalDepth = 100

// appendCanonical appends the canonical encoding of a JSON value. Nodes of different releases compare hashes of it, so
// the encoding must never change.
func appendCanonical(dst, value []byte, depth int) []byte {
	switch first := value[0]; {
	case first == '"':
		return append(append(append(dst, '"'), stringEscaper.Replace(string(fieldpath.AppendUnquoted(nil, value)))...), '"')
	case first == '-', first-'0' <= 9:
		return append(dst, canonicalNumber(string(value))...)
	case first == '[' && depth > 0:
		dst = append(dst, '[')
		for _, item := range fieldpath.Members(value) {
			dst = append(appendCanonical(dst, item, depth-1), ',')
		}
		return append(dst, ']')
	case first == '{' && depth > 0:
		type pair struct{ name, value []byte }
		pairs := make([]pair, 0, initialMemberCapacity)
		for name, value := range fieldpath.Members(value) {
			pairs = append(pairs, pair{name, value})
		}
		slices.SortStableFunc(pairs, func(a, b pair) int { return bytes.Compare(a.name, b.name) })
		dst = append(dst, '{')
		for i, p := range pairs {
			if i == len(pairs)-1 || !bytes.Equal(p.name, pairs[i+1].name) { // for duplicate names, the last one wins
				dst = append(appendCanonical(strconv.AppendQuote(dst, string(p.name)), p.value, depth-1), ',')
			}
		}
		return append(dst, '}')
	}
	return append(dst, value...)
}

// stringEscaper escapes only backslashes and quotes, so a JSON string without escapes is already canonical.
var stringEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// annotateChanges returns an annotation of at most capacity bytes that describes how a role has changed a document.
func annotateChanges(before, after *jsonObject, beforeText, afterText []byte, capacity int) []byte {
	c := diffMembers(before.members, after.members)
	// The merge role never sees the document as it was at the fork. With the body hashes, it checks that each role's input
	// was the previous role's output. With the field hashes, it recognizes the values that the fields had originally.
	c.baseBodyHash, c.newBodyHash, c.baseFieldHashes = hashBody(beforeText), hashBody(afterText), hashFields(before.members, capacity)
	return c.encodeAnnotation(capacity)
}

// firstChangedField returns the name of the first field of before that has another value in after, which must start with
// the same fields. Another spelling of the same value is no change.
func firstChangedField(before, after *jsonObject) (name string, found bool) {
	for i, m := range before.members {
		if value := after.members[i].value; value != m.value && canonicalJSON(value) != canonicalJSON(m.value) {
			return m.key, true
		}
	}
	return "", false
}
