package link

import (
	"fmt"

	"weir/stream/wire"
)

// ReceiveState is the receiving end of a link, which [CreditPool.AddLink] creates. Three sequence numbers, which never
// decrease, divide the records:
//
//	taken   │ queued │  in transit, or may be sent  │
//	    TakenBelow  Next                       CreditLimit
type ReceiveState struct {
	pool                          *CreditPool
	takenBelow, next, creditLimit uint64
}

func (r *ReceiveState) TakenBelow() uint64  { return r.takenBelow }
func (r *ReceiveState) Next() uint64        { return r.next }
func (r *ReceiveState) CreditLimit() uint64 { return r.creditLimit }

// Queued returns the number of records that wait for a handler.
func (r *ReceiveState) Queued() uint64 { return r.next - r.takenBelow }

// CheckBatch returns an error if a batch of count records is out of sequence, or exceeds the credit.
func (r *ReceiveState) CheckBatch(first, count uint64) error {
	if first != r.next || first+count > r.creditLimit {
		return fmt.Errorf("batch of link seqs %d to %d where %d to %d may come: %w",
			first, first+count, r.next, r.creditLimit, wire.ErrBad)
	}
	return nil
}

// Receive counts a batch that has passed CheckBatch as queued.
func (r *ReceiveState) Receive(count uint64) { r.next += count }

// Take records that the oldest n queued records, at least one, have left the queue. That earns the sender new credit.
func (r *ReceiveState) Take(n uint64) {
	if r.takenBelow == 0 {
		r.pool.activeLinks++
	}
	r.takenBelow += n
	r.pool.unused -= n
	r.Grant()
}

// Grant raises the credit to what the pool allows the link now. Some record of the link must have been taken.
func (r *ReceiveState) Grant() {
	held := r.creditLimit - r.takenBelow
	if allowed := r.pool.allowance(held); allowed > held {
		r.creditLimit += allowed - held
		r.pool.unused += allowed - held
	}
}

// Close returns the link's credit to the pool.
func (r *ReceiveState) Close() {
	if r.takenBelow > 0 {
		r.pool.activeLinks--
	}
	r.pool.unused -= r.creditLimit - r.takenBelow
}
