package wire

import (
	"encoding/binary"
	"time"
)

// TypeShare is the frame by which the nodes of a role share their work. It goes in both directions.
const TypeShare Type = 0x88

// ShareKind says what a Share means, and which of its fields are set. A reader skips a kind that it does not know.
type ShareKind uint8

// The kinds that a receiver sends.
const (
	ShareBehind   ShareKind = 1 // It has work for other nodes, of the sorts in the bits of Count, and Width handlers.
	ShareIdle     ShareKind = 2 // Count handlers have nothing to do. It answers ShareAsk.
	ShareSpeed    ShareKind = 3 // Width handlers took Mean, and at least Least, for a record of Count bytes. Width 0 only says that one returned.
	ShareReturned ShareKind = 4 // No handler will get the Count records from link seq ID on. It answers ShareRecall.
)

// The kinds that a sender sends.
const (
	ShareAsk    ShareKind = 5 // It wants one ShareIdle, as soon as that is true.
	ShareRecall ShareKind = 6 // It wants back the records that no handler has taken.
	ShareBorrow ShareKind = 7 // It wants loan ID, of the sorts in Count, for a node that takes Mean for a record.
)

// The kinds that a sender passes from one receiver to another.
const (
	ShareLoan   ShareKind = 8  // Data has the Count records of loan ID.
	ShareResult ShareKind = 9  // Data has the Count outputs of loan ID, which took Width calls.
	ShareOver   ShareKind = 10 // Loan ID ends without a result. That of Width calls was dropped. Count is 1 if the peer is lost.
)

const (
	// ShareBytesMax bounds the Data of a Share: twice the largest block.
	ShareBytesMax = 8 << 20
	// sharePartBytes is the most Data of one frame. The rest of a control frame is enough for the other fields.
	sharePartBytes = ControlBytesMax - 64
)

// Share is a message about sharing work.
type Share struct {
	Kind             ShareKind
	ID, Count, Width uint64
	Mean, Least      time.Duration
	Data             []byte
}

// Append appends as many frames as Data needs. Each has all other fields, and says how many bytes follow in later ones.
func (s Share) Append(b []byte) []byte {
	for rest := s.Data; ; {
		part := rest[:min(len(rest), sharePartBytes)]
		rest = rest[len(part):]
		b = frame(b, TypeShare, func(b []byte) []byte {
			b = append(b, byte(s.Kind))
			for _, n := range [...]uint64{s.ID, s.Count, s.Width, uint64(s.Mean), uint64(s.Least), uint64(len(rest))} {
				b = binary.AppendUvarint(b, n)
			}
			return append(b, part...)
		})
		if len(rest) == 0 {
			return b
		}
	}
}

// ShareReader puts the frames of a Share together. Its zero value is ready.
type ShareReader struct{ data []byte }

// Read reads the body of a frame, and copies its Data. The Kind is 0 while more frames must follow.
func (r *ShareReader) Read(body []byte) (Share, error) {
	const longest = uint64(24 * time.Hour)
	d := decoder{b: body}
	s := Share{Kind: ShareKind(d.byte()), ID: d.uvarint(), Count: d.uvarint(), Width: d.uvarint()}
	s.Mean = time.Duration(min(d.uvarint(), longest))
	s.Least = time.Duration(min(d.uvarint(), longest))
	more := d.uvarint() > 0
	if len(r.data)+len(d.b) > ShareBytesMax {
		d.fail(ErrLarge)
	}
	r.data = append(r.data, d.b...)
	if more || d.err != nil {
		return Share{}, d.err
	}
	s.Data = r.data
	r.data = nil
	return s, nil
}
