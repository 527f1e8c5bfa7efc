package read

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"weir/internal/base/varint"
	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file is pure: places in files, and what is kept of the text before one.

// place is where in a partition a record ends: what a mark says.
type place struct {
	how    uint32 // the hash of the rule: another rule makes other records of the same bytes
	before int64  // bytes of the partition before it
	offset int64  // in its file's text, bytes
	sum    sum    // of that text before it
	head   head   // of the text, in the first mark alone
	listed int64  // when the newest of several files had changed as they were listed, in ns since 1970; or the elders of a followed file
	inode  uint64 // of a file that is followed
	name   string // of one of several files

	digests digests             // of a pass over objects
	ahead   text.ConsumedAhead  // of a log of events
	group   parquet.RowPosition // where the decoding of Parquet can resume
	loaded  bool                // A pass has ended here, perhaps within a line or an event, and a follower has read nothing since.
}

// add moves the place past b, the next bytes of its file.
func (p *place) add(b []byte) {
	if p.before > 0 {
		p.head = head{}
	}
	p.loaded = p.loaded && len(b) == 0
	p.sum.add(b, p.offset)
	p.offset += int64(len(b))
	p.before += int64(len(b))
}

// markVersion begins each mark. A mark that begins otherwise is not ours.
const markVersion = 3

// markDigests and the digests come before a mark that has any.
const markDigests = 4

// markAhead and two uint32 come before all that, where events overlap.
const markAhead = 5

// markLoaded comes before all else in a mark that has place.loaded.
const markLoaded = 6

// markGroup and two uint64 come before markAhead in a mark behind the first row group of Parquet.
const markGroup = 'P'

// append writes the place as a mark behind b.
func (p *place) append(b []byte) []byte {
	if p.loaded {
		b = append(b, markLoaded)
	}
	if p.group != (parquet.RowPosition{}) {
		b = binary.LittleEndian.AppendUint64(append(b, markGroup), uint64(p.group.Row))
		b = binary.LittleEndian.AppendUint64(b, uint64(p.group.Offset))
	}
	if p.ahead != (text.ConsumedAhead{}) {
		b = appendAhead(append(b, markAhead), p.ahead)
	}
	if p.digests != (digests{}) {
		b = binary.LittleEndian.AppendUint32(append(b, markDigests), p.digests.read)
		b = binary.LittleEndian.AppendUint32(b, p.digests.left)
	}
	b = append(b, markVersion)
	b = binary.LittleEndian.AppendUint32(b, p.how)
	b = binary.LittleEndian.AppendUint32(b, p.sum.last)
	b = binary.LittleEndian.AppendUint32(b, p.sum.now)
	b = binary.LittleEndian.AppendUint32(b, p.head.sum)
	b = binary.AppendUvarint(b, uint64(p.before))
	b = binary.AppendUvarint(b, uint64(p.offset))
	b = binary.AppendUvarint(b, uint64(p.listed))
	b = binary.AppendUvarint(b, uint64(p.head.end))
	b = binary.AppendUvarint(b, p.inode)
	return append(b, p.name...)
}

// parseMark reads what place.append wrote.
func parseMark(m stream.Position) (place, error) {
	const fixed = 1 + 4*4
	m, loaded := bytes.CutPrefix(m, []byte{markLoaded})
	var group parquet.RowPosition
	if len(m) > 1+2*8 && m[0] == markGroup {
		group = parquet.RowPosition{Row: int64(binary.LittleEndian.Uint64(m[1:])), Offset: int64(binary.LittleEndian.Uint64(m[9:]))}
		m = m[17:]
	}
	var ahead text.ConsumedAhead
	if len(m) > 1+2*4 && m[0] == markAhead {
		ahead = parseAhead(m[1:])
		m = m[9:]
	}
	var d digests
	if len(m) > 1+2*4 && m[0] == markDigests {
		d, m = digests{binary.LittleEndian.Uint32(m[1:]), binary.LittleEndian.Uint32(m[5:])}, m[9:]
	}
	if len(m) < fixed || m[0] != markVersion {
		return place{}, fmt.Errorf("mark %x: of another tap or version", []byte(m))
	}
	p := place{
		how:  binary.LittleEndian.Uint32(m[1:]),
		sum:  sum{binary.LittleEndian.Uint32(m[5:]), binary.LittleEndian.Uint32(m[9:])},
		head: head{sum: binary.LittleEndian.Uint32(m[13:])},

		digests: d,
		group:   group,
		ahead:   ahead,
		loaded:  loaded,
	}
	r := varint.Reader{Rest: m[fixed:]}
	var v [5]uint64
	for i := range v {
		v[i] = r.Uvarint()
		if r.Short || i < 4 && v[i] > 1<<62 {
			return place{}, fmt.Errorf("mark %x: cut short or damaged", []byte(m))
		}
	}
	p.before = int64(v[0])
	p.offset = int64(v[1])
	p.listed = int64(v[2])
	p.head.end = int64(v[3])
	p.inode = v[4]
	p.name = string(r.Rest)
	return p, nil
}

func appendAhead(b []byte, a text.ConsumedAhead) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(a[0]))
	return binary.LittleEndian.AppendUint32(b, uint32(a[1]))
}

func parseAhead(b []byte) text.ConsumedAhead {
	return text.ConsumedAhead{int(binary.LittleEndian.Uint32(b)), int(binary.LittleEndian.Uint32(b[4:]))}
}

// resume returns the place at which reading continues from a mark. An empty mark is the start.
func resume(r text.FramingRule, at stream.Position, more ...any) (place, error) {
	how := r.Hash(more...)
	if len(at) == 0 {
		return place{how: how}, nil
	}
	p, err := parseMark(at)
	if err != nil {
		return p, text.ResetErrorf("%v", err)
	}
	if _, ok := r.FindByHash(p.how, more...); !ok {
		return p, text.ResetErrorf("records are cut otherwise than before")
	}
	return p, nil
}

// sumWindow is how much of a file one checksum is of, in bytes. A mark has that of the last whole
// window before it and that of what came since: 4 to 8 KiB, or all there is.
const sumWindow = 4 << 10

// sum is CRC-32C of the text before a place. A record adds its last 8 KiB at most.
type sum struct {
	last uint32 // of the last whole window
	now  uint32 // since then
}

// add counts p in, which begins at offset.
func (s *sum) add(p []byte, offset int64) {
	if from := sumFrom(offset+int64(len(p)), offset); from > offset { // no earlier window is kept
		*s = sum{}
		p = p[from-offset:]
		offset = from
	}
	for len(p) > 0 {
		n := min(len(p), sumWindow-int(offset%sumWindow))
		s.now = crc32.Update(s.now, castagnoli(), p[:n])
		if offset += int64(n); offset%sumWindow == 0 {
			s.last, s.now = s.now, 0
		}
		p = p[n:]
	}
}

// headMax is the most bytes that a head covers: what a first read asks for.
const headMax = text.MinReadBytes

// head is what a text began with when reading it began.
type head struct {
	end int64  // where it ends; 0: there is none
	sum uint32 // CRC-32C
}

// sumFrom is where the text begins that the sum of a place at offset is of, in a file that is read
// from first.
func sumFrom(offset, first int64) int64 {
	return max(first, offset-offset%sumWindow-sumWindow)
}

// castagnoli is the table that the processor has instructions for.
func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// AppendCountPosition appends a mark that only counts the bytes of a partition. It serves a tap whose text cannot change, such as the generator.
func AppendCountPosition(b []byte, how uint32, count int64) []byte {
	return (&place{how: how, before: count}).append(b)
}

// ParseCountPosition returns the count of such a mark, or 0 if there is none. The error is a stream.ErrReset unless it was made with r.How(more...).
func ParseCountPosition(r text.FramingRule, at stream.Position, more ...any) (int64, error) {
	p, err := resume(r, at, more...)
	return p.before, err
}
