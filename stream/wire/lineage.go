package wire

import (
	"encoding/binary"
	"slices"
)

// Lineage says what a record was made from, in a way that is the same for all results of one root. A sink needs it to tell a second
// result from another input. The zero value says nothing.
type Lineage struct {
	// Origin is a hash of the root's body, and never 0.
	Origin uint32
	// Way tells apart the copies that forks have made of the root. It is 0 if the record has passed no fork.
	Way uint32
	// Share is 0 if the record is all that became of the root on that way. Otherwise the shares of all those records add up to 0.
	Share uint64

	// Redelivered says that a handler may have had the record before, in an attempt that nobody has reported. Outputs inherit the flag.
	// OutputsRedelivered sets it only for the outputs. Both need VersionRepeats, and sinks ignore them.
	Redelivered, OutputsRedelivered bool
}

// A lineage travels before the headers of a record. These bits announce its fields, and are added to the number of the headers.
const (
	hasOrigin = 1 << 6 // 4 bytes
	hasWay    = 1 << 7 // 4 bytes
	hasShare  = 1 << 8 // 8 bytes

	isRedelivered      = 1 << 9
	outputsRedelivered = 1 << 10

	hasAny = hasOrigin | hasWay | hasShare | isRedelivered | outputsRedelivered

	lineageBytesMax = 2 + 4 + 4 + 8
)

// append appends the number of a record's headers, and the lineage.
func (l *Lineage) append(b []byte, headers int) []byte {
	count := uint64(headers)
	if l.Origin == 0 {
		return binary.AppendUvarint(b, count)
	}
	if l.Way != 0 {
		count |= hasWay
	}
	if l.Share != 0 {
		count |= hasShare
	}
	if l.Redelivered {
		count |= isRedelivered
	}
	if l.OutputsRedelivered {
		count |= outputsRedelivered
	}
	b = binary.BigEndian.AppendUint32(binary.AppendUvarint(b, count|hasOrigin), l.Origin)
	if l.Way != 0 {
		b = binary.BigEndian.AppendUint32(b, l.Way)
	}
	if l.Share != 0 {
		b = binary.BigEndian.AppendUint64(b, l.Share)
	}
	return b
}

// lineage reads what append has written, and returns the number of the headers.
func (d *decoder) lineage(l *Lineage) (headers uint64) {
	count := d.uvarint()
	if count&hasOrigin == 0 {
		return count
	}
	l.Origin = d.uint32()
	if l.Origin == 0 {
		d.fail(ErrBad)
	}
	if count&hasWay != 0 {
		l.Way = d.uint32()
	}
	if count&hasShare != 0 {
		l.Share = d.uint64()
	}
	l.Redelivered, l.OutputsRedelivered = count&isRedelivered != 0, count&outputsRedelivered != 0
	return count &^ hasAny
}

func (d *decoder) uint32() uint32 {
	if len(d.b) < 4 {
		d.fail(ErrShort)
		return 0
	}
	v := binary.BigEndian.Uint32(d.b)
	d.b = d.b[4:]
	return v
}

// WithoutLineage returns a whole BATCH frame as a node reads it that does not speak [VersionLineage].
func WithoutLineage(frame []byte) ([]byte, error) {
	batch, err := ParseBatch(frame[HeaderBytes:])
	if err != nil {
		return nil, err
	}
	out := slices.Grow(slices.Clone(frame[:BatchPrefix]), len(frame))
	var c Coder
	var r Record
	for batch.Left() > 0 {
		if err := batch.Next(&r); err != nil {
			return nil, err
		}
		r.Lineage = Lineage{}
		out = c.Append(out, &r)
	}
	PutHeader(out, TypeBatch, len(out)-HeaderBytes)
	return out, nil
}
