// Package wire encodes and decodes the frames of a link, the stream that carries the records of one pipeline edge
// between two nodes. The package does no I/O, starts no goroutines and reads no clock. Programs that use weir do
// not need this package.
//
// A link is one bidirectional stream, which the sender of the records opens:
//
//	sender   → HELLO, then any of BATCH, PART, LOW-WATER, TAKEN-ACK, TRIAL, CANCEL, FLUSH, SHARE, STANDING, PAUSE, INPUT-END
//	receiver → HELLO-OK or HELLO-ERR, then any of ACK, NACK, WINDOW, TRIAL, SHARE, VITALS, PAUSE, INPUT-END
//
// BATCH and PART carry the records, and all others are control frames. SHARE coordinates work stealing, TRIAL announces
// the isolation run of a suspect record, and VITALS and STANDING report the receiver's health.
//
// Every frame consists of a type byte, a 4-byte big-endian length, and a body of that length. A reader may skip an
// unknown type of 0x80 or above, but no other unknown type. Integers within a body are varints (encoding/binary),
// unless a width is given.
//
// The records of a link are numbered consecutively. Control frames refer to records by these link sequence numbers.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Version is the version of the link protocol. A HELLO offers a range of versions, and the response selects one.
const Version = 6

// Type is the first byte of a frame.
type Type byte

// The frame types.
const (
	TypeHello    Type = 1
	TypeHelloOK  Type = 2
	TypeHelloErr Type = 3
	TypeBatch    Type = 4
	TypeLowWater Type = 5
	TypeAck      Type = 6
	TypeNack     Type = 7
	TypeTakenAck Type = 8  // the sender's confirmation that it knows which records the receiver has dequeued
	TypePart     Type = 9  // a chunk of a compressed batch
	TypeWindow   Type = 10 // the receiver's limit on the bytes in flight
	// TypeSharedBatch is empty, and stands for a BATCH that is passed in memory. It occurs only on a link within one node.
	TypeSharedBatch Type = 11

	firstSkippableType Type = 0x80
	TypeCancel         Type = 0x81 // records whose acks the sender no longer waits for
	TypeFlush          Type = 0x82 // the sender is waiting for acks that a buffering sink delays
	TypeTrial          Type = 0x83 // start or end of a suspect record's isolation run
	TypeVitals         Type = 0x84 // the receiver's health stats
	TypeStanding       Type = 0x85 // the health status that the sender assigns to the receiver
	TypeHighWater      Type = 0x86 // an upper bound on the numbers of the source records that a tap has sent from a partition
	TypePause          Type = 0x87 // the endpoint of the receiving role has asked for a pause
	TypeInputEnd       Type = 0x89 // the receiver asks, or the sender says, whether untried records remain
)

// Skippable reports whether a reader that does not recognize the type may ignore the frame.
func (t Type) Skippable() bool { return t >= firstSkippableType }

// Size limits of frames and their fields.
const (
	// HeaderBytes is the size of a frame header: the type and the length.
	HeaderBytes = 5
	// ControlBytesMax is the maximum body size of every frame except BATCH and PART. It is checked before any
	// allocation.
	ControlBytesMax = 64 << 10
	// RecordOverheadMax is the maximum encoded size of a record, excluding its body and its [Lineage]. It covers the
	// flags, ID, attempt, slot, lengths, sequence path, key and headers.
	RecordOverheadMax = 3 + 5*binary.MaxVarintLen64 + 8 + maxSequencePathBytes + maxKeyBytes + maxRecordHeaderBytes +
		2*maxRecordHeaders*binary.MaxVarintLen16 + 4*binary.MaxVarintLen32
	// BatchBytes is the maximum size of a batch with several records. Writes of 128 KiB performed best in measurements.
	// A batch with a single record may be larger.
	BatchBytes = 128 << 10

	maxKeyBytes          = 4 << 10
	maxRecordHeaders     = 32
	maxRecordHeaderBytes = 4 << 10
	maxNameBytes         = 256
	maxReasonBytes       = 8 << 10
	maxPositionBytes     = 4 << 10
	maxLowWaterBytes     = 2*8 + 3*binary.MaxVarintLen64 + maxPositionBytes
)

// Decoding errors. They mean that the stream is corrupt or the peer is hostile, and the link must be closed.
var (
	ErrShort = errors.New("a frame ends early")
	ErrLarge = errors.New("a frame is larger than its limit")
	ErrBad   = errors.New("a frame is malformed")
)

// PutHeader writes a frame header into b, which must have at least HeaderBytes bytes.
func PutHeader(b []byte, t Type, bodyBytes int) {
	b[0] = byte(t)
	binary.BigEndian.PutUint32(b[1:], uint32(bodyBytes))
}

// Header is the inverse of PutHeader: it decodes a frame header. It rejects a body that exceeds the limit for its type.
// maxRecordBytes is the maximum size of a record's body.
func Header(b []byte, maxRecordBytes int) (t Type, bodyBytes int, err error) {
	t = Type(b[0])
	n := binary.BigEndian.Uint32(b[1:])
	limit := ControlBytesMax
	switch t {
	case TypeBatch:
		limit = maxBatchBodyBytes(maxRecordBytes)
	case TypePart:
		limit = PartFrameMax - HeaderBytes
	}
	if n > uint32(limit) {
		return 0, 0, fmt.Errorf("frame of type %d with %d bytes: %w", t, n, ErrLarge)
	}
	return t, int(n), nil
}

// maxBatchBodyBytes returns the size limit for the body of a BATCH frame.
func maxBatchBodyBytes(maxRecordBytes int) int {
	return max(BatchBytes, batchHeaderBytes+maxRecordBytes+RecordOverheadMax+maxLineageBytes)
}

// appendFrame appends a frame of type t to b. It reserves the header, calls appendBody, and then fills in the
// length.
func appendFrame(b []byte, t Type, appendBody func([]byte) []byte) []byte {
	start := len(b)
	b = appendBody(append(b, make([]byte, HeaderBytes)...))
	PutHeader(b[start:], t, len(b)-start-HeaderBytes)
	return b
}

// Hello is the first frame of a link. It identifies the pipeline edge whose records the link carries.
type Hello struct {
	Min, Max   uint64 // range of supported protocol versions
	Pipeline   string
	From       string // source role of the edge
	Port       string
	To         string // target role of the edge
	Boot       uint64 // the sender's incarnation number
	Generation uint64 // counts the sender's link openings; with Boot, it orders them
	Epoch      uint64 // epoch of the cluster state from which the sender computed the link
	RecordMax  uint64 // maximum size of a record's body, in bytes
}

// Append appends the encoded frame to b.
func (h Hello) Append(b []byte) []byte {
	return appendFrame(b, TypeHello, func(b []byte) []byte {
		b = binary.AppendUvarint(b, h.Min)
		b = binary.AppendUvarint(b, h.Max)
		for _, s := range []string{h.Pipeline, h.From, h.Port, h.To} {
			b = appendLengthPrefixed(b, s)
		}
		for _, n := range []uint64{h.Boot, h.Generation, h.Epoch, h.RecordMax} {
			b = binary.AppendUvarint(b, n)
		}
		return b
	})
}

// ParseHello decodes the body of a HELLO.
func ParseHello(body []byte) (Hello, error) {
	d := decoder{buf: body}
	h := Hello{
		Min: d.readUvarint(), Max: d.readUvarint(),
		Pipeline: d.readString(maxNameBytes), From: d.readString(maxNameBytes),
		Port: d.readString(maxNameBytes), To: d.readString(maxNameBytes),
		Boot: d.readUvarint(), Generation: d.readUvarint(), Epoch: d.readUvarint(), RecordMax: d.readUvarint(),
	}
	return h, d.finish()
}

// HelloOK is the response that accepts a link.
type HelloOK struct {
	Version     uint64
	Limit       uint64     // credit: records with a link sequence number below Limit may be sent
	Capacity    uint64     // the most records that the receiver's handlers process concurrently
	Attempts    uint64     // attempts allowed per record; a record that has used them up is treated as poison
	Incarnation uint64     // distinguishes this start of the receiving role from all others
	LowWater    []LowWater // the receiver's low-water marks, as many as fit into the frame
}

// Append appends the encoded frame to b. It omits the low-water marks that do not fit.
func (h HelloOK) Append(b []byte) []byte {
	return appendFrame(b, TypeHelloOK, func(b []byte) []byte {
		for _, n := range []uint64{h.Version, h.Limit, h.Capacity, h.Attempts, h.Incarnation} {
			b = binary.AppendUvarint(b, n)
		}
		var marks []byte
		count := uint64(0)
		for _, m := range h.LowWater {
			if len(marks)+2*maxLowWaterBytes > ControlBytesMax { // reserve space for this mark, and as much again for the fixed fields
				break
			}
			marks = m.appendBody(marks)
			count++
		}
		return append(binary.AppendUvarint(b, count), marks...)
	})
}

// ParseHelloOK decodes the body of a HELLO-OK. The positions of the low-water marks alias body.
func ParseHelloOK(body []byte) (HelloOK, error) {
	d := decoder{buf: body}
	h := HelloOK{Version: d.readUvarint(), Limit: d.readUvarint(), Capacity: d.readUvarint(), Attempts: d.readUvarint(), Incarnation: d.readUvarint()}
	for n := d.readUvarint(); n > 0 && d.err == nil; n-- {
		h.LowWater = append(h.LowWater, d.readLowWater())
	}
	return h, d.finish()
}

// Code is the reason why a link or a record was rejected.
type Code uint64

// The codes of HELLO-ERR (below 16) and of NACK.
const (
	CodeRefused Code = 1 // the link is not in the receiver's cluster state, or a newer one exists: do not retry
	CodeStale   Code = 2 // the receiver's cluster state is out of date: retry later
	CodeVersion Code = 3 // there is no common protocol version

	CodeAttempt Code = 16 // the record has failed, which uses up one of its attempts: send it to another node
	CodeStop    Code = 17 // the run cannot continue: stop it, and report the reason
	CodeRetry   Code = 18 // the failure does not count as an attempt: resend the record after the delay
	CodeFenced  Code = 19 // a newer claim (fencing token) owns the source: discard the record and stop reading
)

// HelloErr is the response that rejects a link.
type HelloErr struct {
	Code Code
	Text string
}

// Append appends the encoded frame to b. It truncates an overlong Text.
func (h HelloErr) Append(b []byte) []byte {
	return appendFrame(b, TypeHelloErr, func(b []byte) []byte {
		return appendLengthPrefixed(binary.AppendUvarint(b, uint64(h.Code)), truncateReason(h.Text))
	})
}

// ParseHelloErr decodes the body of a HELLO-ERR.
func ParseHelloErr(body []byte) (HelloErr, error) {
	d := decoder{buf: body}
	h := HelloErr{Code: Code(d.readUvarint()), Text: d.readString(maxReasonBytes)}
	return h, d.finish()
}

// LowWater carries the low-water mark of a source, the reader of one partition: every record of the generation Gen with
// a sequence number below Next has been acked end to end. Claim is the reader's fencing token. The frame needs no
// credit, and every role forwards it downstream.
type LowWater struct {
	Source, Gen, Claim, Next uint64
	Position                 []byte // opaque read position of the tap, at most 4 KiB
}

// Append appends the encoded frame to b.
func (m LowWater) Append(b []byte) []byte {
	return appendFrame(b, TypeLowWater, m.appendBody)
}

func (m LowWater) appendBody(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, m.Source)
	b = binary.BigEndian.AppendUint64(b, m.Gen)
	b = binary.AppendUvarint(b, m.Claim)
	b = binary.AppendUvarint(b, m.Next)
	return appendLengthPrefixed(b, m.Position)
}

// AppendHighWater appends m as a HIGH-WATER frame. The frame states that, under this claim, the source has sent no
// record with a sequence number of Next or above. It flows in both directions, and ParseLowWater decodes its body.
func (m LowWater) AppendHighWater(b []byte) []byte {
	return appendFrame(b, TypeHighWater, m.appendBody)
}

// ParseLowWater decodes the body of a LOW-WATER. Position aliases body.
func ParseLowWater(body []byte) (LowWater, error) {
	d := decoder{buf: body}
	m := d.readLowWater()
	return m, d.finish()
}

func (d *decoder) readLowWater() LowWater {
	return LowWater{Source: d.readUint64(), Gen: d.readUint64(), Claim: d.readUvarint(), Next: d.readUvarint(), Position: d.readBytes(maxPositionBytes)}
}

// TakenAck is the sender's reply to an ACK frame that reports records as taken, which means that a handler has dequeued
// them. The receiver waits for this reply before it handles a suspect record. If the receiver then crashes, the sender
// knows which record it had taken, and can attribute the crash to that record.
type TakenAck struct {
	Below uint64 // the sender knows that all records with a lower link sequence number are taken
}

// Append appends the encoded frame to b.
func (c TakenAck) Append(b []byte) []byte {
	return appendFrame(b, TypeTakenAck, func(b []byte) []byte { return binary.AppendUvarint(b, c.Below) })
}

// ParseTakenAck decodes the body of a TAKEN-ACK.
func ParseTakenAck(body []byte) (TakenAck, error) {
	d := decoder{buf: body}
	c := TakenAck{Below: d.readUvarint()}
	return c, d.finish()
}

// Trial marks the start or the end of an isolation run, in which a record that may have crashed a node is handled
// alone. A merge or an ordered role sends it when it passes such a record to its handler, and again when the handler
// returns. These roles hold records back, so the sender cannot otherwise know when one is handled.
//
// On other edges, the sender starts the exchange: it requests that a record be handled alone. The receiver reports the start
// and the end, and the sender confirms each by repeating the frame.
type Trial struct {
	Seq  uint64 // link sequence number of the record
	Over bool   // the handler has returned
}

// Append appends the encoded frame to b.
func (t Trial) Append(b []byte) []byte {
	n := t.Seq << 1
	if t.Over {
		n |= 1
	}
	return appendFrame(b, TypeTrial, func(b []byte) []byte { return binary.AppendUvarint(b, n) })
}

// ParseTrial decodes the body of a TRIAL.
func ParseTrial(body []byte) (Trial, error) {
	d := decoder{buf: body}
	n := d.readUvarint()
	return Trial{Seq: n >> 1, Over: n&1 == 1}, d.finish()
}

// Cancel lists the records whose acks the sender no longer waits for. Each CANCEL replaces the previous one.
type Cancel struct {
	Seqs []Range // at most RangesMax, in ascending order and with gaps between them
}

// Append appends the encoded frame to b.
func (c Cancel) Append(b []byte) []byte {
	return appendFrame(b, TypeCancel, func(b []byte) []byte { return appendRanges(b, c.Seqs) })
}

// ParseCancel decodes the body of a CANCEL.
func ParseCancel(body []byte) (Cancel, error) {
	d := decoder{buf: body}
	c := Cancel{Seqs: d.readRanges(nil)}
	return c, d.finish()
}

// AppendFlush appends a FLUSH frame, which has no body. It notifies the receiver that the sender is waiting for the
// acks of records that have already been handled. A sink that buffers its writes then stores them, so that it can ack.
func AppendFlush(b []byte) []byte { return append(b, byte(TypeFlush), 0, 0, 0, 0) }

// Nack returns one record to the sender, because the receiver could not process it.
type Nack struct {
	Seq  uint64 // link sequence number of the record
	Code Code
	Exit uint64 // weir's exit code if the run stops because of this failure; if the field is 0, the exit code is 1
	// After is the minimum retry delay, in milliseconds. With CodeStop it is instead a flag, which is nonzero if another
	// node might succeed.
	After  uint64
	Reason string

	// OutputsSent is the number of outputs that the failed attempt has already sent downstream.
	OutputsSent uint32
}

// Append appends the encoded frame to b. It truncates an overlong Reason.
func (n Nack) Append(b []byte) []byte {
	return appendFrame(b, TypeNack, func(b []byte) []byte {
		for _, v := range []uint64{n.Seq, uint64(n.Code), n.Exit, n.After} {
			b = binary.AppendUvarint(b, v)
		}
		if b = appendLengthPrefixed(b, truncateReason(n.Reason)); n.OutputsSent > 0 {
			b = binary.BigEndian.AppendUint32(b, n.OutputsSent)
		}
		return b
	})
}

// ParseNack decodes the body of a NACK.
func ParseNack(body []byte) (Nack, error) {
	d := decoder{buf: body}
	n := Nack{Seq: d.readUvarint(), Code: Code(d.readUvarint()), Exit: d.readUvarint(), After: d.readUvarint(), Reason: d.readString(maxReasonBytes)}
	if len(d.buf) >= 4 { // the size of OutputsSent, which is optional
		if n.OutputsSent = d.readUint32(); n.OutputsSent == 0 {
			d.fail(ErrBad)
		}
	}
	return n, d.finish()
}

func truncateReason(reason string) string { return reason[:min(len(reason), maxReasonBytes)] }
