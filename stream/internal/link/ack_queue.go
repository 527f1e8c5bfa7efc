package link

import "weir/stream/wire"

// AckQueue collects what a receiver will report in its next write. While one write blocks, later acks merge into
// ranges. The queue is separate from ReceiveState, so that acks need not wait for the lock of the credit pool.
type AckQueue struct {
	Handled RangeSet    // records whose handler has returned, but whose outputs are not all acked
	Acked   RangeSet    // records that the sender may forget
	Nacks   []wire.Nack // records that have failed, and go back to the sender
	// Before and After are encoded frames of attachments that refer to records, so that their order matters. No later
	// report overtakes a frame in Before, and a frame in After overtakes no earlier report.
	Before, After []byte

	takenBelow, creditLimit uint64
}

// SetCredit makes all further ACK frames carry the current credit of r.
func (q *AckQueue) SetCredit(r *ReceiveState) {
	q.takenBelow, q.creditLimit = r.takenBelow, r.creditLimit
}

// AppendFrames empties the queue into b. It appends at least one ACK, which doubles as a keepalive, and several if the
// ranges need that. overBudget tells the sender that this node, or one downstream, exceeds its memory budget.
func (q *AckQueue) AppendFrames(b []byte, overBudget bool) []byte {
	b = append(b, q.Before...)
	for _, n := range q.Nacks {
		b = n.Append(b)
	}
	ack := wire.Ack{Taken: q.takenBelow, Limit: q.creditLimit, Overdrawn: overBudget}
	handled, acked := q.Handled, q.Acked
	for first := true; first || len(handled)+len(acked) > 0; first = false {
		n, m := min(len(handled), wire.RangesMax/2), min(len(acked), wire.RangesMax/2)
		ack.Handled, ack.Acked = handled[:n], acked[:m]
		b = ack.Append(b)
		handled, acked = handled[n:], acked[m:]
	}
	b = append(b, q.After...)
	q.Handled, q.Acked, q.Nacks = q.Handled[:0], q.Acked[:0], q.Nacks[:0]
	q.Before, q.After = nil, nil
	return b
}
