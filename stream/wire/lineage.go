package wire

import "encoding/binary"

// Lineage describes which source record (a record that a tap read) a record was derived from, and by which path through
// the pipeline's forks. A retry may produce different outputs than the first attempt, but their source record and fork
// path are the same. A sink can therefore distinguish a second result for the same input from the result of a different
// input. The zero value means that the lineage is unknown.
type Lineage struct {
	// Origin is a hash of the source record's body. It is never 0 in a known lineage.
	Origin uint32
	// ForkPath distinguishes the copies that forks have made of the source record, and is 0 if the record has passed no
	// fork.
	ForkPath uint32
	// Share is the record's weight. A source record has weight 0, and each role splits a record's weight into
	// pseudo-random parts for its outputs, which add up to that weight modulo 2^64. An only descendant thus has weight 0
	// too. A sink adds up the weights that it has received for one source record and fork path, and has the complete
	// result when the sum is 0.
	Share uint64

	// Redelivered is set if a handler may have processed the record before, in an attempt whose outcome is unknown, for
	// example because its node crashed. Outputs inherit the flag. OutputsRedelivered is the number of outputs that earlier
	// attempts have sent before they failed. That many outputs get the flag, but the record itself does not.
	//
	// Both serve only to count repeated handler calls. Sinks ignore them. A record of unknown lineage, such as a dead
	// letter, may have them too.
	Redelivered        bool
	OutputsRedelivered uint32
}

// On the wire, a record's lineage follows the uvarint that counts the record's headers. The count needs only the low six
// bits. The higher bits are the following flags, which indicate which fields of the lineage are present.
const (
	hasOrigin   = 1 << 6 // 4 bytes
	hasForkPath = 1 << 7 // 4 bytes
	hasWeight   = 1 << 8 // 8 bytes

	isRedelivered         = 1 << 9  // the value of Redelivered, which adds no bytes
	hasRedeliveredOutputs = 1 << 10 // 4 bytes, before the other fields

	lineageFlags = hasOrigin | hasForkPath | hasWeight | isRedelivered | hasRedeliveredOutputs

	maxLineageBytes = 2 + 4 + 4 + 4 + 8
)

// appendWithHeaderCount appends the number of a record's headers, followed by the lineage.
func (l *Lineage) appendWithHeaderCount(b []byte, numHeaders int) []byte {
	if numHeaders == 0 && l.Origin != 0 && l.ForkPath == 0 && l.Share == 0 && !l.Redelivered && l.OutputsRedelivered == 0 { // the usual case
		return binary.BigEndian.AppendUint32(append(b, hasOrigin), l.Origin)
	}
	count := uint64(numHeaders)
	if l.Redelivered {
		count |= isRedelivered
	}
	if l.OutputsRedelivered > 0 {
		count |= hasRedeliveredOutputs
	}
	if l.Origin == 0 {
		return l.appendOutputsRedelivered(binary.AppendUvarint(b, count))
	}
	if l.ForkPath != 0 {
		count |= hasForkPath
	}
	if l.Share != 0 {
		count |= hasWeight
	}
	b = binary.BigEndian.AppendUint32(l.appendOutputsRedelivered(binary.AppendUvarint(b, count|hasOrigin)), l.Origin)
	if l.ForkPath != 0 {
		b = binary.BigEndian.AppendUint32(b, l.ForkPath)
	}
	if l.Share != 0 {
		b = binary.BigEndian.AppendUint64(b, l.Share)
	}
	return b
}

func (l *Lineage) appendOutputsRedelivered(b []byte) []byte {
	if l.OutputsRedelivered == 0 {
		return b
	}
	return binary.BigEndian.AppendUint32(b, l.OutputsRedelivered)
}

// readLineage decodes the output of appendWithHeaderCount into l, and returns the number of headers.
func (d *decoder) readLineage(l *Lineage) (numHeaders uint64) {
	count := d.readUvarint()
	l.Redelivered, l.OutputsRedelivered = count&isRedelivered != 0, 0
	if count&hasRedeliveredOutputs != 0 {
		l.OutputsRedelivered = d.readUint32()
	}
	if count&hasOrigin == 0 {
		return count &^ (isRedelivered | hasRedeliveredOutputs)
	}
	l.Origin = d.readUint32()
	if l.Origin == 0 {
		d.fail(ErrBad)
	}
	if count&hasForkPath != 0 {
		l.ForkPath = d.readUint32()
	}
	if count&hasWeight != 0 {
		l.Share = d.readUint64()
	}
	return count &^ lineageFlags
}
