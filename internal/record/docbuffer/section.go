package docbuffer

// weir and the runner of a function exchange buffers in the same way in both directions. A frame whose body has buffers directly
// follows a section:
//
//	0xFF {"prefix":"5f3c…","buffers":[{"kind":"array","dtype":"uint8","shape":[2,3],"bytes":6}]} \n  the data of each buffer
//
// No line starts with 0xFF, which is not UTF-8. In the body, the string PREFIX+INDEX stands for the buffer with that index, from 0.
// Each process draws its own prefix, so no input can contain it. The tables of similar rows are equal, and are parsed only once.
// sdk/testdata/sections.json has test vectors for all three languages.

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// SectionStart is the first byte of a section.
const SectionStart = 0xFF

// minPrefixBytes keeps ordinary strings from being taken for buffers.
const minPrefixBytes = 16

// ownPrefix is the prefix of the sections that this process writes.
var ownPrefix = rand.Text()

type sectionTable struct {
	Prefix  string         `json:"prefix"`
	Buffers []sectionEntry `json:"buffers"`
}

type sectionEntry struct {
	Descriptor
	Bytes int `json:"bytes"`
}

// SectionWriter encodes the sections for one process. The zero value is ready for use.
type SectionWriter struct {
	entries []sectionEntry // of the previous section
	line    []byte         // their encoding
}

// Encode returns the first line of the section for s, and the body that stands for text in the frame. The data of s.All must
// follow the line. s must be the result of UsedBy for text. The line is valid until the next call.
func (w *SectionWriter) Encode(text []byte, s *Set) (line, body []byte) {
	isSame := func(e sectionEntry, b Buffer) bool { return e.Bytes == len(b.Data) && e.equal(&b.Descriptor) }
	if !slices.EqualFunc(w.entries, s.buffers, isSame) {
		w.entries = w.entries[:0]
		for b := range s.All() {
			w.entries = append(w.entries, sectionEntry{b.Descriptor, len(b.Data)})
		}
		table, _ := json.Marshal(sectionTable{ownPrefix, w.entries}) // cannot fail for these types
		w.line = append(append(append(w.line[:0], SectionStart), table...), '\n')
	}
	body, copied := make([]byte, 0, len(text)), 0
	for r := range s.references(text) {
		body = append(append(append(body, text[copied:r.start]...), '"'), ownPrefix...)
		body = append(strconv.AppendInt(body, int64(s.index(r.buffer)), 10), '"')
		copied = r.end
	}
	return w.line, append(body, text[copied:]...)
}

// index returns the position of b, which must be an element of s.
func (s *Set) index(b *Buffer) int {
	if s.indexOf != nil {
		return s.indexOf[b.ID]
	}
	return slices.IndexFunc(s.buffers, func(other Buffer) bool { return other.ID == b.ID })
}

func (d *Descriptor) equal(other *Descriptor) bool {
	return d.Kind == other.Kind && d.DType == other.DType && slices.Equal(d.Shape, other.Shape) && d.Numpy == other.Numpy &&
		d.JSON == other.JSON && d.Notation == other.Notation && d.Spelled == other.Spelled
}

// SectionReader decodes the sections of one process. The zero value is ready for use.
type SectionReader struct {
	Spelling Spelling // of the source whose text new buffers get; 0 stands for AsPython

	line  []byte // the first line of the last section
	table sectionTable
	data  []byte // of the section that awaits its frame; nil if there is none
	// reused is the memory for sections of a medium size, which would otherwise keep the garbage collector busy.
	reused []byte
}

const minReusedBytes, maxReusedBytes = 16 << 10, 16 << 20

func isReusedSize(size int) bool { return minReusedBytes <= size && size <= maxReusedBytes }

// Read reads the data of a section from r. line is its first line, without the newline.
func (sr *SectionReader) Read(line []byte, r io.Reader) error {
	if sr.IsPending() {
		return errors.New("a section follows another")
	}
	if !bytes.Equal(line, sr.line) {
		table, err := parseTable(line[1:])
		if err != nil {
			return err
		}
		sr.line, sr.table = append(sr.line[:0], line...), table
	}
	size := 0
	for i := range sr.table.Buffers {
		size += sr.table.Buffers[i].Bytes
	}
	if isReusedSize(size) {
		sr.reused = slices.Grow(sr.reused[:0], size)
		sr.data = sr.reused[:size]
	} else {
		sr.data = make([]byte, size)
	}
	_, err := io.ReadFull(r, sr.data)
	return err
}

func parseTable(text []byte) (table sectionTable, err error) {
	if err := json.Unmarshal(text, &table); err != nil {
		return table, fmt.Errorf("the table of a section is not valid: %w", err)
	}
	if len(table.Prefix) < minPrefixBytes {
		return table, errors.New("the prefix of a section is too short")
	}
	size := 0
	for _, e := range table.Buffers {
		if err := e.validate(e.Bytes); err != nil {
			return table, err
		}
		if size += e.Bytes; size > MaxBytes {
			return table, ErrTooLarge
		}
	}
	return table, nil
}

// IsPending reports whether a section has been read, and awaits its frame.
func (sr *SectionReader) IsPending() bool { return sr.data != nil }

// Decode returns the text and the buffers for the body of the frame that has followed the pending section. A value that the
// function has passed on from input remains the same buffer, so that a merge sees no change. Others get their IDs from seed.
// The buffers are valid until the next Read; see Set.Retained.
func (sr *SectionReader) Decode(body []byte, seed uint64, input *Set) (text []byte, _ *Set, _ error) {
	buffers, data, isBorrowed := make([]Buffer, len(sr.table.Buffers)), sr.data, isReusedSize(len(sr.data))
	sr.data = nil
	for i := range buffers {
		e := &sr.table.Buffers[i]
		if sr.Spelling == AsPostgres && e.Kind == Bytes && !e.Spelled {
			e.Spelled, e.Notation = true, Postgres
		}
		e.Spelled = e.Spelled || sr.Spelling == AsParquet
		buffers[i], data = New(seed, e.Descriptor, data[:e.Bytes:e.Bytes]), data[e.Bytes:]
		buffers[i].isBorrowed = isBorrowed
		if same := input.findValue(&buffers[i]); same != nil {
			buffers[i].ID, buffers[i].Descriptor = same.ID, same.Descriptor
		}
	}
	prefix := []byte(`"` + sr.table.Prefix)
	text = make([]byte, 0, len(body)+len(buffers)*referenceBytes)
	for {
		before, rest, isFound := bytes.Cut(body, prefix)
		if text = append(text, before...); !isFound {
			return text, NewSet(buffers...), nil
		}
		digits, after, _ := bytes.Cut(rest, []byte{'"'})
		index, err := strconv.ParseUint(string(digits), 10, 31)
		if err != nil || int(index) >= len(buffers) {
			return nil, nil, fmt.Errorf("the section has no buffer %.20q", digits)
		}
		text, body = buffers[index].AppendReference(text), after
	}
}

// maxComparedBuffers bounds the search for an unchanged value, which is otherwise quadratic.
const maxComparedBuffers = 256

// findValue returns a buffer that a function could not tell from b, or nil.
func (s *Set) findValue(b *Buffer) *Buffer {
	if s == nil {
		return nil
	}
	if same := s.find(b.ID); same != nil {
		return same
	}
	for i := range min(len(s.buffers), maxComparedBuffers) {
		other := &s.buffers[i]
		hasSameType := other.Kind == b.Kind && other.DType == b.DType && other.Numpy == b.Numpy && slices.Equal(other.Shape, b.Shape)
		if hasSameType && (other.Spelled || !b.Spelled) && bytes.Equal(other.Data, b.Data) {
			return other
		}
	}
	return nil
}
