package wire

import "encoding/binary"

// Range is a half-open range [Lo, Hi) of link sequence numbers. A link numbers the records that it carries
// consecutively.
type Range struct{ Lo, Hi uint64 }

// Ack is the ACK frame, with which the receiver of a link reports its progress, and grants the sender credit for more
// records. A record goes through three stages at the receiver. It is taken when a handler dequeues it, handled when that
// handler returns, and acked when all its outputs are acked too.
//
// Taken and Limit are cumulative since the link was opened, so a lost or repeated frame does no harm.
type Ack struct {
	Taken   uint64  // number of records that handlers have dequeued so far
	Limit   uint64  // credit: records with a link sequence number below Limit may be sent
	Handled []Range // records whose handler has returned, but whose outputs are not all acked
	Acked   []Range // records that are complete, both on this node and downstream
	// Overdrawn means "over budget". It is set if this node, or one downstream of it, has exceeded its memory budget with
	// records that must wait for other records, as at a merge. If a downstream sink is delaying its acks, the sender may then
	// ask it to flush. Overdrawn is encoded as an optional final byte with the value 1.
	Overdrawn bool
}

// RangesMax is the maximum number of ranges in an ACK, counting Handled and Acked together.
const RangesMax = 4096

// Append appends the encoded frame to b. The ranges of each list must be in ascending order, with gaps between
// them.
func (a *Ack) Append(b []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, 0) // space for the frame header, which PutHeader fills in
	b = binary.AppendUvarint(b, a.Taken)
	b = binary.AppendUvarint(b, a.Limit)
	b = appendRanges(b, a.Handled)
	b = appendRanges(b, a.Acked)
	if a.Overdrawn {
		b = append(b, 1)
	}
	PutHeader(b[start:], TypeAck, len(b)-start-HeaderBytes)
	return b
}

// Parse decodes the body of an ACK into a, reusing its slices.
func (a *Ack) Parse(body []byte) error {
	d := decoder{buf: body}
	a.Taken, a.Limit = d.readUvarint(), d.readUvarint()
	a.Handled = d.readRanges(a.Handled[:0])
	a.Acked = d.readRanges(a.Acked[:0])
	if a.Overdrawn = len(d.buf) == 1 && d.buf[0] == 1; a.Overdrawn {
		d.buf = nil
	}
	return d.finish()
}

// appendRanges encodes the number of ranges, and then each range as its distance from the previous one and its
// length.
func appendRanges(b []byte, ranges []Range) []byte {
	b = binary.AppendUvarint(b, uint64(len(ranges)))
	var prevEnd uint64
	for _, r := range ranges {
		b = binary.AppendUvarint(b, r.Lo-prevEnd)
		b = binary.AppendUvarint(b, r.Hi-r.Lo)
		prevEnd = r.Hi
	}
	return b
}

// readRanges decodes the output of appendRanges, and appends the result to ranges. It rejects empty or overflowing
// ranges.
func (d *decoder) readRanges(ranges []Range) []Range {
	n := d.readUvarint()
	if n > RangesMax {
		d.fail(ErrLarge)
		return ranges
	}
	var prevEnd uint64
	for range n {
		lo := prevEnd + d.readUvarint()
		hi := lo + d.readUvarint()
		if d.err != nil {
			return ranges
		}
		if lo < prevEnd || hi <= lo {
			d.fail(ErrBad) // The frame is malformed.
			return ranges
		}
		ranges = append(ranges, Range{lo, hi})
		prevEnd = hi
	}
	return ranges
}
