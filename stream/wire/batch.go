package wire

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// Record is a record as it travels. The hash of its body does not: the reader computes it.
type Record struct {
	Source, Gen, Claim uint64
	Seq, Path          uint64
	Attempt            uint64 // from 1
	Suspect            bool   // it waits for a TAKEN-ACK before it is handled
	Keyed              bool   // its edge has a key, which falls into Slot
	Slot               uint8
	Lane               uint8  // which part of the slot, up to Lanes; 0: it may have any key of the slot
	Trail              []byte // where it comes among what became of its root or fork; nil: its edge has no trails
	Key, Body          []byte
	Header             map[string]string // nil or up to 32 entries of 4 KiB together

	// At is the header HeaderAt of a record that was decoded. It is kept apart, since a map for each line would cost more than its hop.
	At string

	Lineage Lineage
}

// HeaderAt is the header that says where in the input a record begins.
const HeaderAt = "weir-at"

// Lanes is how many lanes a slot has. A node that knows none sends 0, and takes no notice of those that it gets.
const Lanes = 63

// A batch's body is a byte of flags, the link seq of its first record (8 bytes), the number of
// records (4 bytes), and the records. A record is a byte of flags, the fields that these announce,
// and its body with a length. What is not announced is as in the record before it; the seq
// is one more than that one's.
const (
	batchHeaderBytes = 13

	batchSpent = 1 << 0 // the sender's credit ends with this batch

	flagSource  = 1 << 0 // source, generation (8 bytes each) and claim
	flagSeq     = 1 << 1 // a signed difference to what was expected
	flagPath    = 1 << 2 // 8 bytes
	flagAttempt = 1 << 3 // other than 1
	flagKey     = 1 << 4
	flagHeader  = 1 << 5 // headers, a lineage, or both
	flagMore    = 1 << 6 // a second byte of flags, the next three
	flagSlot    = 1 << 7 // 1 byte

	moreSuspect = 1 << 0
	moreTrail   = 1 << 1 // with its length
	laneShift   = 2      // the other six bits are the lane

	// trailBytesMax is more than a valid graph needs: each of the 64 roles of a path adds at most 24 bytes, and each of 31 forks adds 13.
	trailBytesMax = 2 << 10
)

// BatchPrefix is how many bytes of a batch's buffer come before its first record.
const BatchPrefix = HeaderBytes + batchHeaderBytes

// FinishBatch fills in the prefix of a whole batch in b; spent says that the sender's credit
// ends with it.
func FinishBatch(b []byte, first uint64, count int, spent bool) {
	PutHeader(b, TypeBatch, len(b)-HeaderBytes)
	b[HeaderBytes] = 0
	if spent {
		b[HeaderBytes] = batchSpent
	}
	binary.BigEndian.PutUint64(b[HeaderBytes+1:], first)
	binary.BigEndian.PutUint32(b[HeaderBytes+9:], uint32(count))
}

// Coder remembers the record before, which the next is coded against. Its zero value starts
// a batch; one writer or reader has one.
type Coder struct {
	source, gen, claim, seq, path uint64
}

// RecordBytes is the least upper bound, cheaply found, of what Append adds for r.
func RecordBytes(r *Record) int {
	n := 1 + 16 + 10 + 10 + 8 + 10 + lineageBytesMax + uvarintBytes(uint64(len(r.Body))) + len(r.Body)
	if r.Keyed {
		n += 2
	}
	if r.Suspect || r.Trail != nil {
		n += 1 + binary.MaxVarintLen16 + len(r.Trail)
	}
	if r.Key != nil {
		n += binary.MaxVarintLen32 + len(r.Key)
	}
	if r.At != "" {
		n += 2*binary.MaxVarintLen32 + len(HeaderAt) + len(r.At)
	}
	if r.Header == nil { // a loop over no map takes its time too
		return n
	}
	for k, v := range r.Header {
		n += 2*binary.MaxVarintLen32 + len(k) + len(v)
	}
	return n
}

func uvarintBytes(n uint64) int { return (bits.Len64(n|1) + 6) / 7 }

// Check refuses a key or headers above their limits.
func (r *Record) Check() error {
	if len(r.Key) > keyBytesMax {
		return fmt.Errorf("a key of %d bytes: at most %d", len(r.Key), keyBytesMax)
	}
	n := 0
	for k, v := range r.Header {
		n += len(k) + len(v)
	}
	if len(r.Header) > headersMax || n > headerBytesMax {
		return fmt.Errorf("%d headers of %d bytes: at most %d of %d together", len(r.Header), n, headersMax, headerBytesMax)
	}
	return nil
}

// Append appends r to a batch.
func (c *Coder) Append(b []byte, r *Record) []byte {
	at := len(b)
	b = append(b, 0)
	var flags byte
	if r.Suspect || r.Trail != nil || r.Lane != 0 {
		flags |= flagMore
		b = appendMore(b, r)
	}
	if r.Source != c.source || r.Gen != c.gen || r.Claim != c.claim {
		flags |= flagSource
		b = binary.BigEndian.AppendUint64(b, r.Source)
		b = binary.BigEndian.AppendUint64(b, r.Gen)
		b = binary.AppendUvarint(b, r.Claim)
	}
	if r.Seq != c.seq+1 {
		flags |= flagSeq
		b = binary.AppendVarint(b, int64(r.Seq-c.seq-1))
	}
	if r.Path != c.path {
		flags |= flagPath
		b = binary.BigEndian.AppendUint64(b, r.Path)
	}
	if r.Attempt != 1 {
		flags |= flagAttempt
		b = binary.AppendUvarint(b, r.Attempt)
	}
	if r.Keyed {
		flags |= flagSlot
		b = append(b, r.Slot)
	}
	if r.Key != nil {
		flags |= flagKey
		b = appendBytes(b, r.Key)
	}
	if r.Lineage.Origin != 0 || len(r.Header) > 0 || r.At != "" {
		flags |= flagHeader
		b = appendHeader(b, r)
	}
	*c = Coder{r.Source, r.Gen, r.Claim, r.Seq, r.Path}
	b[at] = flags
	return appendBytes(b, r.Body)
}

// appendMore appends the second byte of flags, and what they announce.
func appendMore(b []byte, r *Record) []byte {
	more := r.Lane << laneShift
	if r.Suspect {
		more |= moreSuspect
	}
	if r.Trail == nil {
		return append(b, more)
	}
	return appendBytes(append(b, more|moreTrail), r.Trail)
}

// Batch reads the records of a batch's body.
type Batch struct {
	First    uint64 // link seq of the first record
	Count    int
	Spent    bool // the sender's credit ends with it
	left     int
	trailMax int // bytes
	d        decoder
	c        Coder

	firstRelease bool // it has written the records
}

// ParseBatch reads the header of a batch's body. Every record has two bytes at least, so a
// count that the body cannot hold is refused here.
func ParseBatch(body []byte) (Batch, error) {
	if len(body) < batchHeaderBytes {
		return Batch{}, ErrShort
	}
	if body[0]&^batchSpent != 0 {
		return Batch{}, fmt.Errorf("batch with flags %#x: %w", body[0], ErrBad)
	}
	n := binary.BigEndian.Uint32(body[9:])
	if n == 0 || uint64(n)*2 > uint64(len(body)-batchHeaderBytes) {
		return Batch{}, fmt.Errorf("batch of %d records in %d bytes: %w", n, len(body), ErrBad)
	}
	b := Records(body[batchHeaderBytes:], int(n))
	b.trailMax = trailBytesMax
	b.First, b.Spent = binary.BigEndian.Uint64(body[1:]), body[0] != 0
	return b, nil
}

// Records reads n records that follow a prefix, without it. It is for what this node has written, so trails may have any length.
func Records(b []byte, n int) Batch {
	return Batch{Count: n, left: n, trailMax: len(b), d: decoder{b: b}}
}

// Left is the number of records not yet read.
func (b *Batch) Left() int { return b.left }

// Next reads a record into r; its slices are parts of the batch's body. After the last record
// it checks that nothing follows.
func (b *Batch) Next(r *Record) error {
	d := &b.d
	flags := d.byte()
	var more byte
	var trail []byte
	switch {
	case flags&flagMore == 0:
	case b.firstRelease:
		more = moreSuspect
	default:
		if more = d.byte(); more&moreTrail != 0 {
			if trail = d.bytes(b.trailMax); len(trail) == 0 {
				trail = nil // a trail has its first byte
			}
		}
	}
	if flags&flagSource != 0 {
		b.c.source, b.c.gen, b.c.claim = d.uint64(), d.uint64(), d.uvarint()
	}
	b.c.seq++
	if flags&flagSeq != 0 {
		b.c.seq += uint64(d.varint())
	}
	if flags&flagPath != 0 {
		b.c.path = d.uint64()
	}
	*r = Record{} // a literal with fields would be built elsewhere, and copied
	r.Source, r.Gen, r.Claim, r.Seq, r.Path = b.c.source, b.c.gen, b.c.claim, b.c.seq, b.c.path
	r.Attempt, r.Suspect, r.Trail = 1, more&moreSuspect != 0, trail
	if flags&flagAttempt != 0 {
		r.Attempt = d.uvarint()
	}
	if flags&flagSlot != 0 {
		r.Keyed, r.Slot, r.Lane = true, d.byte(), more>>laneShift
	}
	if flags&flagKey != 0 {
		r.Key = d.bytes(keyBytesMax)
	}
	if flags&flagHeader != 0 {
		if n := d.lineage(&r.Lineage); n > 0 {
			r.Header, r.At = d.header(n)
		}
	}
	r.Body = d.bytes(len(d.b))
	b.left--
	if b.left == 0 {
		return d.end()
	}
	return d.err
}

func appendHeader(b []byte, r *Record) []byte {
	if r.At == "" {
		b = r.Lineage.append(b, len(r.Header))
	} else {
		b = appendBytes(appendBytes(r.Lineage.append(b, len(r.Header)+1), HeaderAt), r.At)
	}
	if r.Header == nil { // a loop over no map takes its time too
		return b
	}
	for k, v := range r.Header {
		b = appendBytes(appendBytes(b, k), v)
	}
	return b
}

// header reads n headers. It returns HeaderAt apart from the others, which are nil if there are none.
func (d *decoder) header(n uint64) (h map[string]string, at string) {
	if n > headersMax {
		d.fail(ErrLarge)
		return nil, ""
	}
	left := headerBytesMax
	for range n {
		k := d.bytes(left)
		v := d.string(left - len(k))
		if left -= len(k) + len(v); string(k) == HeaderAt {
			at = v
			continue
		}
		if h == nil {
			h = make(map[string]string, n)
		}
		h[string(k)] = v
	}
	return h, at
}
