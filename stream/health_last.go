package stream

import (
	"cmp"
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
)

// A node may break just before the last attempt of a record, so that no sender knows it yet. Such a failure is therefore held until the
// node has passed another record. If the senders find the node sick instead, the record keeps its attempt.

const (
	// holdFor is how long a failure is held without evidence. It delays a dead letter only on a node that passes no other record meanwhile.
	holdFor = time.Second
	// holdPoll is how often a held failure looks for evidence. It is short, since the next record of its key may be waiting.
	holdPoll = 10 * time.Millisecond
	// heldMax is how many failures an inlet holds at once. Each keeps a goroutine and its batch.
	heldMax = 256
)

// holdFailure returns at once, unless the handler has failed a record's last attempt and this node may be to blame. Then it gives up the
// place of its handler loop while it waits, and reports true: that loop must end after the batch. err is what the handler has returned.
func (in *Inlet) holdFailure(ctx context.Context, b *Batch, err error) (held bool) {
	if !in.mayBeToBlame(b) || ctx.Err() != nil {
		return false
	}
	failure := b.lastFailure(err)
	link, _ := b.trees[0].link()
	if failure == nil || !in.leavePool(link) {
		return false
	}
	in.vitals.note(b)
	if in.provesSick(ctx, b, link) {
		in.cfg.Hooks.Sometimes("a last attempt on a sick node is refunded")
		b.mu.Lock()
		b.emitters[0].nack = Retry(0, failure)
		b.mu.Unlock()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.held--
	in.pool.loops++
	in.pool.busy++
	return true
}

// mayBeToBlame reports whether a batch is a last attempt that another node could repeat, and whether other records can pass meanwhile.
// They cannot where a sink keeps the order of keys, or where the node has few keys.
func (in *Inlet) mayBeToBlame(b *Batch) bool {
	attempt := b.Records[0].Attempt
	if attempt == 1 || attempt != in.cfg.Attempts || b.Len() > 1 || in.standing() == health.Unrated {
		return false
	}
	return !b.keyed || !in.cfg.Serial && in.vitals.hasManyKeys()
}

// lastFailure returns why a batch's only record has failed, if that uses an attempt. Then it closes the record's emitter.
func (b *Batch) lastFailure(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.emitters[0]
	nack := cmp.Or(e.nack, err)
	_, later := RetryAfter(nack)
	_, stops := errors.AsType[*ConfigError](nack)
	if later || stops || IsPoison(nack) {
		return nil
	}
	e.nack = nack
	failure := e.failure()
	e.closed = failure != nil
	return failure
}

// leavePool lets another handler loop take the place of this one. It reports false if the failure is not to be held.
func (in *Inlet) leavePool(link *Receiver) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if link.gone || in.pool.held == heldMax {
		return false
	}
	in.pool.held++
	in.pool.loops--
	in.pool.busy--
	in.pool.measure(time.Now())
	in.work.Signal()
	in.more.Signal()
	return true
}

// provesSick waits for evidence on the failure that has just happened, and reports whether the record must keep its attempt.
func (in *Inlet) provesSick(ctx context.Context, b *Batch, link *Receiver) bool {
	failed := time.Now()
	until := failed.Add(holdFor)
	// If all records are bad, only the first are held. The verdict on the first few of a keyed edge may be under way.
	if v, streakBegan := in.vitals.get(); in.standing() == health.FailingLikePeers && !(b.keyed && v.Streak < 2*health.MinFailedKeys) {
		until = streakBegan.Add(holdFor)
	}
	broke := false // An owner may recover before the verdict. Its other keys have waited for that with their last attempts.
	for {
		standing := in.standing()
		if v, _ := in.vitals.get(); b.keyed && standing == health.Suspect && v.FailsKeys() {
			broke = true
		}
		switch {
		case standing == health.Ejected || in.hasLost(link): // A sender ends a keyed link when it takes the node out.
			return true
		case standing == health.Unrated:
			return false
		case in.vitals.passedAfter(failed):
			return broke
		case time.Now().Before(until):
		case !b.keyed: // A node that is not doubted gets the record.
			return standing == health.Suspect
		case !in.awaitsVerdict():
			return false
		}
		if wait.Sleep(ctx, holdPoll) != nil {
			return false
		}
	}
}

func (in *Inlet) hasLost(link *Receiver) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return link.gone
}

// endLoop ends an idle handler loop.
func (in *Inlet) endLoop() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.loops--
	in.pool.idle--
	in.more.Signal()
}
