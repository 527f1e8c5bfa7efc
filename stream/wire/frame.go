// Package wire, which programs that use weir do not need, turns the frames of a link into bytes and back. It is pure: no I/O, no goroutine,
// no clock.
//
// A link is one bidirectional stream, opened by the sender of records:
//
//	sender   → HELLO, then any of BATCH, PART, LOW-WATER, TAKEN-ACK, CANCEL, FLUSH, SHARE, STANDING
//	receiver → HELLO-OK or HELLO-ERR, then any of ACK, NACK, WINDOW, TRIAL, SHARE, VITALS
//
// Every frame is a type byte, a length of four bytes (big endian) and as many bytes. Types
// from 0x80 on may be skipped by a reader that does not know them; others may not.
// Integers inside are varints (encoding/binary) unless a width is given.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The versions of the protocol. A HELLO offers a range of them, and its answer names the highest that both nodes speak.
const (
	// Version is the one that all nodes speak.
	Version = 1
	// VersionFar adds PART and WINDOW.
	VersionFar = 2
	// VersionLineage adds the [Lineage] of a record.
	VersionLineage = 3
	// VersionRepeats adds the fields that mark repeated work to [Lineage] and [Nack].
	VersionRepeats = 4
)

// Type is a frame's first byte.
type Type byte

// The frames of a link.
const (
	TypeHello    Type = 1
	TypeHelloOK  Type = 2
	TypeHelloErr Type = 3
	TypeBatch    Type = 4
	TypeLowWater Type = 5
	TypeAck      Type = 6
	TypeNack     Type = 7
	TypeTakenAck Type = 8
	TypePart     Type = 9
	TypeWindow   Type = 10

	typeSkippable Type = 0x80
	TypeCancel    Type = 0x81
	TypeFlush     Type = 0x82
	TypeTrial     Type = 0x83
	TypeVitals    Type = 0x84
	TypeStanding  Type = 0x85
	TypeHighWater Type = 0x86
)

// Skippable reports whether a reader that does not know the type may go on.
func (t Type) Skippable() bool { return t >= typeSkippable }

// Limits of frames, in bytes.
const (
	HeaderBytes = 5
	// ControlBytesMax bounds every frame but BATCH and PART. It is checked before allocation.
	ControlBytesMax = 64 << 10
	// RecordOverheadMax is the most a record takes on the wire besides its body and its [Lineage]: flags, ID,
	// attempt, slot, lengths, a trail, a key and headers.
	RecordOverheadMax = 3 + 5*binary.MaxVarintLen64 + 8 + trailBytesMax + keyBytesMax + headerBytesMax +
		2*headersMax*binary.MaxVarintLen16 + 4*binary.MaxVarintLen32
	// BatchBytes is how large a batch of several records may be: writes of 128 KiB measured best. A single record may be
	// larger.
	BatchBytes = 128 << 10

	keyBytesMax      = 4 << 10
	headersMax       = 32
	headerBytesMax   = 4 << 10
	nameBytesMax     = 256
	reasonBytesMax   = 8 << 10
	positionMax      = 4 << 10
	lowWaterBytesMax = 2*8 + 3*binary.MaxVarintLen64 + positionMax
)

// Errors of decoding: the stream is broken or hostile, and the link ends.
var (
	ErrShort = errors.New("a frame ends early")
	ErrLarge = errors.New("a frame is larger than its limit")
	ErrBad   = errors.New("a frame makes no sense")
)

// PutHeader writes a frame's header into b, which has HeaderBytes.
func PutHeader(b []byte, t Type, bodyBytes int) {
	b[0] = byte(t)
	binary.BigEndian.PutUint32(b[1:], uint32(bodyBytes))
}

// Header reads a frame's header and refuses a body above its limit; recordMax is the most
// bytes a record's body may have.
func Header(b []byte, recordMax int) (t Type, bodyBytes int, err error) {
	t = Type(b[0])
	n := binary.BigEndian.Uint32(b[1:])
	limit := ControlBytesMax
	switch t {
	case TypeBatch:
		limit = batchBytesMax(recordMax)
	case TypePart:
		limit = PartFrameMax - HeaderBytes
	}
	if n > uint32(limit) {
		return 0, 0, fmt.Errorf("frame of type %d with %d bytes: %w", t, n, ErrLarge)
	}
	return t, int(n), nil
}

// batchBytesMax is the limit of a BATCH's body.
func batchBytesMax(recordMax int) int {
	return max(BatchBytes, batchHeaderBytes+recordMax+RecordOverheadMax+lineageBytesMax)
}

// frame puts the header before a body that fill appends.
func frame(b []byte, t Type, fill func([]byte) []byte) []byte {
	at := len(b)
	b = fill(append(b, make([]byte, HeaderBytes)...))
	PutHeader(b[at:], t, len(b)-at-HeaderBytes)
	return b
}

// Hello opens a link.
type Hello struct {
	Min, Max   uint64 // protocol versions
	Pipeline   string
	From       string // role
	Port       string
	To         string // role
	Boot       uint64 // the sender's boot id and a counter make the link's generation
	Generation uint64
	Epoch      uint64 // of the State from which the sender planned the link
	RecordMax  uint64 // bytes of a body
}

// Append appends the frame.
func (h Hello) Append(b []byte) []byte {
	return frame(b, TypeHello, func(b []byte) []byte {
		b = binary.AppendUvarint(b, h.Min)
		b = binary.AppendUvarint(b, h.Max)
		for _, s := range []string{h.Pipeline, h.From, h.Port, h.To} {
			b = appendBytes(b, s)
		}
		for _, n := range []uint64{h.Boot, h.Generation, h.Epoch, h.RecordMax} {
			b = binary.AppendUvarint(b, n)
		}
		return b
	})
}

// ParseHello reads the body of a HELLO.
func ParseHello(body []byte) (Hello, error) {
	d := decoder{b: body}
	h := Hello{
		Min: d.uvarint(), Max: d.uvarint(),
		Pipeline: d.string(nameBytesMax), From: d.string(nameBytesMax),
		Port: d.string(nameBytesMax), To: d.string(nameBytesMax),
		Boot: d.uvarint(), Generation: d.uvarint(), Epoch: d.uvarint(), RecordMax: d.uvarint(),
	}
	return h, d.end()
}

// HelloOK accepts a link.
type HelloOK struct {
	Version     uint64
	Limit       uint64     // credit: records with a link seq below it may be sent
	Capacity    uint64     // the most records that its handlers have at once
	Attempts    uint64     // how often a record may fail; one with a higher attempt is condemned
	Incarnation uint64     // tells this start of the role from every other
	LowWater    []LowWater // that it has; as many as fit
}

// Append appends the frame.
func (h HelloOK) Append(b []byte) []byte {
	return frame(b, TypeHelloOK, func(b []byte) []byte {
		for _, n := range []uint64{h.Version, h.Limit, h.Capacity, h.Attempts, h.Incarnation} {
			b = binary.AppendUvarint(b, n)
		}
		var marks []byte
		fit := uint64(0)
		for _, m := range h.LowWater {
			if len(marks)+2*lowWaterBytesMax > ControlBytesMax { // one for what comes before them
				break
			}
			marks = m.append(marks)
			fit++
		}
		return append(binary.AppendUvarint(b, fit), marks...)
	})
}

// ParseHelloOK reads the body of a HELLO-OK; the marks' positions are parts of it.
func ParseHelloOK(body []byte) (HelloOK, error) {
	d := decoder{b: body}
	h := HelloOK{Version: d.uvarint(), Limit: d.uvarint(), Capacity: d.uvarint(), Attempts: d.uvarint(), Incarnation: d.uvarint()}
	for n := d.uvarint(); n > 0 && d.err == nil; n-- {
		h.LowWater = append(h.LowWater, d.lowWater())
	}
	return h, d.end()
}

// Code says why a link or a record was refused.
type Code uint64

// Codes of HELLO-ERR and of NACK.
const (
	CodeRefused Code = 1 // not in my State, or an older generation: do not ask again
	CodeStale   Code = 2 // my State is behind: ask again later
	CodeVersion Code = 3 // no protocol version in common

	CodeAttempt Code = 16 // blamed on the record: give it to another node
	CodeStop    Code = 17 // the run cannot go on: stop it, for the reason given
	CodeRetry   Code = 18 // not blamed on the record: give it out again after the pause
	CodeFenced  Code = 19 // a newer claim reads the source: forget the record, and stop reading
)

// HelloErr refuses a link.
type HelloErr struct {
	Code Code
	Text string
}

// Append appends the frame; a longer text is cut.
func (h HelloErr) Append(b []byte) []byte {
	return frame(b, TypeHelloErr, func(b []byte) []byte {
		return appendBytes(binary.AppendUvarint(b, uint64(h.Code)), cut(h.Text))
	})
}

// ParseHelloErr reads the body of a HELLO-ERR.
func ParseHelloErr(body []byte) (HelloErr, error) {
	d := decoder{b: body}
	h := HelloErr{Code: Code(d.uvarint()), Text: d.string(reasonBytesMax)}
	return h, d.end()
}

// LowWater says that every record of a source's generation below Next is acked end to end. It needs no credit. Every hop
// forwards it.
type LowWater struct {
	Source, Gen, Claim, Next uint64
	Position                 []byte // the tap's own, at most 4 KiB
}

// Append appends the frame.
func (m LowWater) Append(b []byte) []byte {
	return frame(b, TypeLowWater, m.append)
}

func (m LowWater) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, m.Source)
	b = binary.BigEndian.AppendUint64(b, m.Gen)
	b = binary.AppendUvarint(b, m.Claim)
	b = binary.AppendUvarint(b, m.Next)
	return appendBytes(b, m.Position)
}

// AppendHighWater appends m as a HIGH-WATER frame, which says that the source has sent no root from Next on under this claim. The frame
// goes in both directions, and ParseLowWater reads its body.
func (m LowWater) AppendHighWater(b []byte) []byte {
	return frame(b, TypeHighWater, m.append)
}

// ParseLowWater reads the body of a LOW-WATER; Position is a part of it.
func ParseLowWater(body []byte) (LowWater, error) {
	d := decoder{b: body}
	m := d.lowWater()
	return m, d.end()
}

func (d *decoder) lowWater() LowWater {
	return LowWater{Source: d.uint64(), Gen: d.uint64(), Claim: d.uvarint(), Next: d.uvarint(), Position: d.bytes(positionMax)}
}

// TakenAck says that the sender knows of all records with a link seq below Below that they were taken: the
// suspects among them may be handled.
type TakenAck struct {
	Below uint64
}

// Append appends the frame.
func (c TakenAck) Append(b []byte) []byte {
	return frame(b, TypeTakenAck, func(b []byte) []byte { return binary.AppendUvarint(b, c.Below) })
}

// ParseTakenAck reads the body of a TAKEN-ACK.
func ParseTakenAck(body []byte) (TakenAck, error) {
	d := decoder{b: body}
	c := TakenAck{Below: d.uvarint()}
	return c, d.end()
}

// Trial says that a merge or an ordered role gives a suspect to its handler now, or with Over that the handler has returned.
type Trial struct {
	Seq  uint64 // of the link
	Over bool
}

// Append appends the frame.
func (t Trial) Append(b []byte) []byte {
	n := t.Seq << 1
	if t.Over {
		n |= 1
	}
	return frame(b, TypeTrial, func(b []byte) []byte { return binary.AppendUvarint(b, n) })
}

// ParseTrial reads the body of a TRIAL.
func ParseTrial(body []byte) (Trial, error) {
	d := decoder{b: body}
	n := d.uvarint()
	return Trial{Seq: n >> 1, Over: n&1 == 1}, d.end()
}

// Cancel says that the sender waits for no ack of these records. It replaces the CANCEL before it.
type Cancel struct {
	Seqs []Range // of the link; at most RangesMax, which ascend and do not touch
}

// Append appends the frame.
func (c Cancel) Append(b []byte) []byte {
	return frame(b, TypeCancel, func(b []byte) []byte { return appendRanges(b, c.Seqs) })
}

// ParseCancel reads the body of a CANCEL.
func ParseCancel(body []byte) (Cancel, error) {
	d := decoder{b: body}
	c := Cancel{Seqs: d.ranges(nil)}
	return c, d.end()
}

// AppendFlush appends a FLUSH, which has no body. It says that the sender waits for the acks of the records that are handled.
func AppendFlush(b []byte) []byte { return append(b, byte(TypeFlush), 0, 0, 0, 0) }

// Nack gives one record back.
type Nack struct {
	Seq    uint64 // of the link
	Code   Code
	Exit   uint64 // the exit code a run that stops for this should have; 0 = 1
	After  uint64 // milliseconds that the record is to be kept at least; a CodeStop has them if another node may do better
	Reason string

	// OutputsSent says that the failed attempt has already sent outputs. It needs VersionRepeats.
	OutputsSent bool
}

// Append appends the frame; a longer reason is cut.
func (n Nack) Append(b []byte) []byte {
	return frame(b, TypeNack, func(b []byte) []byte {
		for _, v := range []uint64{n.Seq, uint64(n.Code), n.Exit, n.After} {
			b = binary.AppendUvarint(b, v)
		}
		if b = appendBytes(b, cut(n.Reason)); n.OutputsSent {
			b = append(b, 1)
		}
		return b
	})
}

// ParseNack reads the body of a NACK.
func ParseNack(body []byte) (Nack, error) {
	d := decoder{b: body}
	n := Nack{Seq: d.uvarint(), Code: Code(d.uvarint()), Exit: d.uvarint(), After: d.uvarint(), Reason: d.string(reasonBytesMax)}
	if len(d.b) > 0 {
		if n.OutputsSent = d.byte() == 1; !n.OutputsSent {
			d.fail(ErrBad)
		}
	}
	return n, d.end()
}

func cut(reason string) string { return reason[:min(len(reason), reasonBytesMax)] }
