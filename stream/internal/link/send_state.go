package link

import (
	"fmt"

	"weir/stream/wire"
)

// MaxOutstandingCredit is the most credit that a sender accepts beyond the records that are taken.
const MaxOutstandingCredit = 1 << 20

// SendState is the sending end of a link: its window, and its credit. Four sequence numbers, which never decrease,
// divide the records:
//
//	taken   │ in transit or queued │ in the next batch │ may be added  │
//	    TakenBelow             SentBelow              Next        CreditLimit
type SendState[E any] struct {
	Window[E]
	takenBelow, sentBelow, creditLimit uint64
}

// NewSendState returns the state of a link whose HELLO-OK has granted creditLimit.
func NewSendState[E any](creditLimit uint64) SendState[E] {
	return SendState[E]{creditLimit: creditLimit}
}

func (s *SendState[E]) TakenBelow() uint64  { return s.takenBelow }
func (s *SendState[E]) SentBelow() uint64   { return s.sentBelow }
func (s *SendState[E]) CreditLimit() uint64 { return s.creditLimit }

// Untaken returns the number of records that no handler has taken yet, which is the load of the link.
func (s *SendState[E]) Untaken() uint64 { return s.next - s.takenBelow }

// CanSend reports whether there is credit and window space to Add a record. This is where backpressure acts.
func (s *SendState[E]) CanSend() bool { return s.next < s.creditLimit && !s.IsFull() }

// MarkSent is called when the records from SentBelow to Next are written as a batch. It reports whether they use up
// the credit. The batch tells the receiver so, which may then grant more.
func (s *SendState[E]) MarkSent() (creditSpent bool) {
	s.sentBelow = s.next
	return s.next >= s.creditLimit
}

// ExpectsFrame reports whether some written records are not taken yet, so that the receiver owes keepalives.
func (s *SendState[E]) ExpectsFrame() bool { return s.sentBelow > s.takenBelow }

// ApplyAck validates an ACK frame, applies its credit, and reports whether TakenBelow or CreditLimit has advanced. The
// caller then passes the Unhandled records in ack.Handled to MarkHandled, and those in ack.Acked to Remove.
func (s *SendState[E]) ApplyAck(ack *wire.Ack) (advanced bool, err error) {
	n := len(ack.Acked)
	namesUnsent := ack.Taken > s.sentBelow || n > 0 && ack.Acked[n-1].Hi > s.sentBelow
	if namesUnsent || ack.Limit > ack.Taken+MaxOutstandingCredit {
		return false, fmt.Errorf("ack of records that were never sent: %w", wire.ErrBad)
	}
	advanced = ack.Taken > s.takenBelow || ack.Limit > s.creditLimit
	s.takenBelow, s.creditLimit = max(s.takenBelow, ack.Taken), max(s.creditLimit, ack.Limit)
	return advanced, nil
}
