package wire

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// Record is a record in the form in which it is sent over a link, the stream between two nodes of a pipeline. The
// hash of the body is not transmitted, because the receiver computes it.
type Record struct {
	// Source identifies the partition from which a tap read the record's root, the input record that it descends from. Gen is
	// that partition's generation, and Claim is its reader's fencing token.
	Source, Gen, Claim uint64
	// Seq is the sequence number of the root. Path is a hash of how the record was derived from the root, and tells its
	// descendants apart. It is unrelated to SequencePath.
	Seq, Path uint64
	Attempt   uint64 // delivery attempt, starting at 1
	// Suspect is set if the record may have crashed a node. The receiver reports when it has dequeued such a record, and
	// handles it only after the sender has confirmed that report with a TAKEN-ACK frame. If the receiver then crashes, the
	// sender knows that the record was being handled, and was not merely queued.
	Suspect bool
	Keyed   bool // the edge has a routing key, which hashes to Slot
	Slot    uint8
	// Lane subdivides Slot, so that a receiver can process different keys of one slot concurrently. It is a further hash of
	// the key, from 1 to Lanes. It is 0 if the record has no single lane, and so may contain any of the slot's keys.
	Lane uint8
	// Overtakes is not transmitted. An ordered role sets it on a record that it delivers before an earlier one.
	Overtakes    bool
	SequencePath []byte // sequence path, from which downstream merges and ordered roles tell what is missing; may be nil
	Key, Body    []byte
	Header       map[string]string // nil, or up to 32 entries with 4 KiB in total

	// At is the location in the tap's input, such as a file and a line number, at which the record starts. It is transmitted
	// as the header HeaderAt. Decoding stores it here and not in Header, because allocating a map for each line would cost
	// more than transmitting the line.
	At string

	Lineage Lineage
}

// HeaderAt is the name of the header that gives the position in the input at which a record starts.
const HeaderAt = "weir-at"

// Lanes is the number of lanes per slot. Records in different lanes of a slot have different keys, and need not
// wait for each other. A node without lane support sends 0, and ignores the lanes that it receives.
const Lanes = 63

// The body of a BATCH frame consists of a flags byte, the link sequence number of the first record (8 bytes), the
// number of records (4 bytes), and the records. Link sequence numbers count the records that one link has sent, and are
// unrelated to Record.Seq.
//
// Each record consists of a flags byte, the fields that the flags select, and the length-prefixed body. IDs are
// delta-encoded: an omitted Source, Gen, Claim or Path is that of the previous record, and an omitted Seq is the previous
// one plus 1.
const (
	batchHeaderBytes = 13

	batchCreditExhausted = 1 << 0 // this batch uses up the sender's credit

	flagSource   = 1 << 0 // source, generation (8 bytes each) and claim
	flagSeq      = 1 << 1 // a signed difference from the expected Seq
	flagPath     = 1 << 2 // 8 bytes
	flagAttempt  = 1 << 3 // present unless the attempt is 1
	flagKey      = 1 << 4
	flagHeader   = 1 << 5 // headers, a lineage, or both
	flagExtended = 1 << 6 // a second flags byte follows, defined by the next three constants
	flagSlot     = 1 << 7 // 1 byte

	extSuspect      = 1 << 0
	extSequencePath = 1 << 1 // a length-prefixed sequence path follows
	laneShift       = 2      // the upper six bits hold the lane

	// maxSequencePathBytes is more than any valid graph needs. A record passes through at most 64 roles, each of which adds
	// at most 24 bytes to its sequence path, and through at most 31 forks, each of which adds 13.
	maxSequencePathBytes = 2 << 10
)

// BatchPrefix is the number of bytes to reserve in a batch's buffer before the first record. FinishBatch fills them
// in.
const BatchPrefix = HeaderBytes + batchHeaderBytes

// FinishBatch fills in the prefix of b, which must hold a complete batch. creditSpent indicates that this batch
// uses up the sender's credit.
func FinishBatch(b []byte, firstSeq uint64, count int, creditSpent bool) {
	PutHeader(b, TypeBatch, len(b)-HeaderBytes)
	b[HeaderBytes] = 0
	if creditSpent {
		b[HeaderBytes] = batchCreditExhausted
	}
	binary.BigEndian.PutUint64(b[HeaderBytes+1:], firstSeq)
	binary.BigEndian.PutUint32(b[HeaderBytes+9:], uint32(count))
}

// Coder is the state of the delta encoding: the ID fields of the previous record. The zero value is the state at
// the start of a batch. Each writer or reader needs its own Coder.
type Coder struct {
	source, gen, claim, seq, path uint64
}

// RecordBytes returns a cheap upper bound for the number of bytes that Coder.Append adds for r.
func RecordBytes(r *Record) int {
	// The flags, source and generation, claim, Seq, Path and attempt, followed by the lineage and the body.
	n := 1 + 16 + 10 + 10 + 8 + 10 + maxLineageBytes + uvarintBytes(uint64(len(r.Body))) + len(r.Body)
	if r.Keyed {
		n += 2
	}
	if r.Suspect || r.SequencePath != nil {
		n += 1 + binary.MaxVarintLen16 + len(r.SequencePath)
	}
	if r.Key != nil {
		n += binary.MaxVarintLen32 + len(r.Key)
	}
	if r.At != "" {
		n += 2*binary.MaxVarintLen32 + len(HeaderAt) + len(r.At)
	}
	if r.Header == nil { // even ranging over a nil map has a measurable cost
		return n
	}
	for k, v := range r.Header {
		n += 2*binary.MaxVarintLen32 + len(k) + len(v)
	}
	return n
}

func uvarintBytes(n uint64) int { return (bits.Len64(n|1) + 6) / 7 }

// Check returns an error if the record's key or headers exceed their limits.
func (r *Record) Check() error {
	if len(r.Key) > maxKeyBytes {
		return fmt.Errorf("a key of %d bytes: at most %d", len(r.Key), maxKeyBytes)
	}
	n := 0
	for k, v := range r.Header {
		n += len(k) + len(v)
	}
	if len(r.Header) > maxRecordHeaders || n > maxRecordHeaderBytes {
		return fmt.Errorf("%d headers of %d bytes: at most %d of %d together", len(r.Header), n, maxRecordHeaders, maxRecordHeaderBytes)
	}
	return nil
}

// Append encodes r, and appends it to the batch in b.
func (c *Coder) Append(b []byte, r *Record) []byte {
	flagsOffset := len(b)
	b = append(b, 0)
	var flags byte
	if r.Suspect || r.SequencePath != nil || r.Lane != 0 {
		flags |= flagExtended
		b = appendExtendedFlags(b, r)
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
		b = appendLengthPrefixed(b, r.Key)
	}
	hasLineage := r.Lineage.Origin != 0 || r.Lineage.Redelivered || r.Lineage.OutputsRedelivered > 0 // Origin is 0 if it is unknown.
	if hasLineage || len(r.Header) > 0 || r.At != "" {
		flags |= flagHeader
		b = appendRecordHeaders(b, r)
	}
	*c = Coder{r.Source, r.Gen, r.Claim, r.Seq, r.Path}
	b[flagsOffset] = flags
	return appendLengthPrefixed(b, r.Body)
}

// appendExtendedFlags appends the second flags byte, followed by the sequence path if the record has one.
func appendExtendedFlags(b []byte, r *Record) []byte {
	ext := r.Lane << laneShift
	if r.Suspect {
		ext |= extSuspect
	}
	if r.SequencePath == nil {
		return append(b, ext)
	}
	return appendLengthPrefixed(append(b, ext|extSequencePath), r.SequencePath)
}

// Batch is an iterator over the records in the body of a BATCH frame.
type Batch struct {
	First           uint64 // link sequence number of the first record
	Count           int
	Spent           bool // this batch uses up the sender's credit
	remaining       int  // records not yet read
	maxSeqPathBytes int  // limit for a record's sequence path
	dec             decoder
	prev            Coder
}

// ParseBatch decodes the header of a BATCH frame's body. Every record takes at least two bytes, so ParseBatch
// rejects a count that cannot fit into the body.
func ParseBatch(body []byte) (Batch, error) {
	if len(body) < batchHeaderBytes {
		return Batch{}, ErrShort
	}
	if body[0]&^batchCreditExhausted != 0 {
		return Batch{}, fmt.Errorf("batch with flags %#x: %w", body[0], ErrBad)
	}
	n := binary.BigEndian.Uint32(body[9:])
	if n == 0 || uint64(n)*2 > uint64(len(body)-batchHeaderBytes) {
		return Batch{}, fmt.Errorf("batch of %d records in %d bytes: %w", n, len(body), ErrBad)
	}
	b := Records(body[batchHeaderBytes:], int(n))
	b.maxSeqPathBytes = maxSequencePathBytes
	b.First, b.Spent = binary.BigEndian.Uint64(body[1:]), body[0] != 0
	return b, nil
}

// Records returns an iterator over n encoded records in b, which has no batch prefix. It is meant for data that
// this node encoded itself, so it does not limit the length of sequence paths.
func Records(b []byte, n int) Batch {
	return Batch{Count: n, remaining: n, maxSeqPathBytes: len(b), dec: decoder{buf: b}}
}

// Left returns the number of records that have not been read yet.
func (b *Batch) Left() int { return b.remaining }

// Next decodes the next record into r, whose slices then alias the batch's body. After the last record, Next checks
// that no bytes remain.
func (b *Batch) Next(r *Record) error {
	d := &b.dec
	flags := d.readByte()
	var ext byte
	var seqPath []byte
	if flags&flagExtended != 0 {
		if ext = d.readByte(); ext&extSequencePath != 0 {
			if seqPath = d.readBytes(b.maxSeqPathBytes); len(seqPath) == 0 {
				seqPath = nil // a valid sequence path has at least one byte
			}
		}
	}
	if flags&flagSource != 0 {
		b.prev.source, b.prev.gen, b.prev.claim = d.readUint64(), d.readUint64(), d.readUvarint()
	}
	b.prev.seq++
	if flags&flagSeq != 0 {
		b.prev.seq += uint64(d.readVarint())
	}
	if flags&flagPath != 0 {
		b.prev.path = d.readUint64()
	}
	*r = Record{} // a literal with fields would be built in a temporary and copied
	r.Source, r.Gen, r.Claim, r.Seq, r.Path = b.prev.source, b.prev.gen, b.prev.claim, b.prev.seq, b.prev.path
	r.Attempt, r.Suspect, r.SequencePath = 1, ext&extSuspect != 0, seqPath
	if flags&flagAttempt != 0 {
		r.Attempt = d.readUvarint()
	}
	if flags&flagSlot != 0 {
		r.Keyed, r.Slot, r.Lane = true, d.readByte(), ext>>laneShift
	}
	if flags&flagKey != 0 {
		r.Key = d.readBytes(maxKeyBytes)
	}
	if flags&flagHeader != 0 {
		// The lineage starts with a varint that holds both its own flags and the number of headers. readLineage therefore also
		// returns that number.
		if n := d.readLineage(&r.Lineage); n > 0 {
			r.Header, r.At = d.readRecordHeaders(n)
		}
	}
	r.Body = d.readBytes(len(d.buf))
	b.remaining--
	if b.remaining == 0 {
		return d.finish()
	}
	return d.err
}

// appendRecordHeaders appends the number of headers, the lineage, and the headers. Record.At is encoded as an
// ordinary header.
func appendRecordHeaders(b []byte, r *Record) []byte {
	if r.At == "" {
		b = r.Lineage.appendWithHeaderCount(b, len(r.Header))
	} else {
		b = appendLengthPrefixed(appendLengthPrefixed(r.Lineage.appendWithHeaderCount(b, len(r.Header)+1), HeaderAt), r.At)
	}
	if r.Header == nil { // even ranging over a nil map has a measurable cost
		return b
	}
	for k, v := range r.Header {
		b = appendLengthPrefixed(appendLengthPrefixed(b, k), v)
	}
	return b
}

// readRecordHeaders decodes n headers. It returns the value of HeaderAt separately, and a nil map if there are no
// other headers.
func (d *decoder) readRecordHeaders(n uint64) (headers map[string]string, inputPos string) {
	if n > maxRecordHeaders {
		d.fail(ErrLarge)
		return nil, ""
	}
	bytesLeft := maxRecordHeaderBytes
	for range n {
		k := d.readBytes(bytesLeft)
		v := d.readString(bytesLeft - len(k))
		if bytesLeft -= len(k) + len(v); string(k) == HeaderAt {
			inputPos = v
			continue
		}
		if headers == nil {
			headers = make(map[string]string, n)
		}
		headers[string(k)] = v
	}
	return headers, inputPos
}
