package stream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/health"
	"weir/stream/wire"
)

// What becomes of the records that a handler had: each is acked, goes back to its sender, or is a dead letter.

// excerptBytes is how much of a record the reason of a failure quotes.
const excerptBytes = 60

// laterSaid is how often the log repeats that records are tried again later.
const laterSaid = time.Minute

// errCondemned is the reason for the dead letter of a condemned record (quarantine.go).
var errCondemned = errors.New("every node that worked on it alone died")

// refusal returns why the record of a batch is a dead letter that no handler gets; nil: it is none.
func (b *Batch) refusal() error {
	switch {
	case b.Records[0].Attempt > b.in.cfg.Attempts:
		return cmp.Or(b.in.letterBefore(b.Records[0].ID), errCondemned)
	case b.emitters[0].group != nil:
		return b.emitters[0].group.refusal
	case b.Records[0].Attempt > 1:
		return b.in.letterBefore(b.Records[0].ID)
	}
	return nil
}

// letterBefore returns why a record of a keyed edge became a dead letter here, if it did.
func (in *Inlet) letterBefore(id ID) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	id.Sum = 0
	return in.givenUp.reasons[id]
}

func (in *Inlet) blame(id ID, attempt int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.blames.note(id, attempt)
}

// settle acks the records that were handled, and nacks the others or makes dead letters of them. It returns how many were
// handled, and the last Retry; nil: none.
func (in *Inlet) settle(ctx context.Context, b *Batch) (handled int, later error) {
	if ctx.Err() == nil && !b.held {
		in.vitals.note(b)
	}
	done := ackBatch{slabs: &in.cfg.Budget.slabs}
	for i, t := range b.trees {
		reason := b.emitters[i].nack
		r, seq := t.link()
		if reason == nil {
			handled++
		}
		if reason == nil && b.emitters[i].unrouted != nil {
			in.letters.addUnrouted(ctx, b, i)
		}
		nacked := reason != nil && !in.refused(ctx, b, i, reason)
		if nacked {
			if _, retry := RetryAfter(reason); retry {
				later = reason
			}
		}
		if n := len(b.again); n > 0 && b.again[n-1].t == t {
			continue
		}
		t.nacked = nacked
		if !done.done(t) && !nacked { // its acks may have finished t by now
			r.handled(seq, seq+1)
		}
	}
	done.flush()
	return handled, later
}

// waits is why records are tried again later, for Stats.
type waits struct {
	why   error     // of the last batch
	until time.Time // they have come again by then, here or elsewhere
	said  time.Time
}

// note takes the last Retry of a batch; nil: none. It reports whether to log it: at once, and then once in laterSaid.
func (w *waits) note(later error) (say bool) {
	w.why = later
	if later == nil {
		return false
	}
	after, _ := RetryAfter(later)
	now := time.Now()
	w.until = now.Add(max(after, backoffMax) + time.Second)
	say = now.Sub(w.said) >= laterSaid
	if say {
		w.said = now
	}
	return say
}

// text is why records wait, "" where none does.
func (w *waits) text() string {
	if w.why == nil || time.Now().After(w.until) {
		return ""
	}
	return w.why.Error()
}

// refused makes a dead letter of a record that was not handled, or nacks the record. It reports true for a dead letter: then
// the record is acked when the letter is kept and all that was made of the record is acked.
func (in *Inlet) refused(ctx context.Context, b *Batch, i int, err error) (letter bool) {
	rec, t := &b.Records[i], b.trees[i]
	_, seq := t.link()
	n := wire.Nack{Seq: seq, Code: wire.CodeAttempt, Exit: uint64(ExitCode(err)), Reason: err.Error()}
	var config *ConfigError
	var retry *retryError
	var poison *poisonError
	switch {
	case ctx.Err() != nil: // the end of its link gives it back
		return false
	case errors.As(err, &config) && health.IsLocal(err) && !health.IsWorkStarted(err):
		in.stopUnlessPeersWork(b, i, n)
		return false
	case config != nil && !(health.IsWorkStarted(err) && in.peersMayWork()):
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s: %v", in.cfg.Role, err)
	case in.standing() == health.Ejected && in.cfg.Attempts > 1 && !IsPoison(err):
		n.Code = wire.CodeRetry
	case errors.As(err, &retry) && !(retry.counts && rec.Attempt < in.cfg.Attempts):
		n.Code, n.After = wire.CodeRetry, uint64(max(retry.after, 0)/time.Millisecond)
	case (retry != nil || !errors.As(err, &poison)) && rec.Attempt < in.cfg.Attempts:
		n.After = uint64(in.cfg.Backoff.Pause(rec.Attempt) / time.Millisecond)
	case in.letters.wanted():
		dead := rec.joined()
		if poison != nil && poison.lines != nil {
			dead = poison.lines.of(dead)
		} else if e := b.emitters[i]; e.keyed && e.group == nil {
			in.noteLetter(rec, err)
		}
		in.letters.add(ctx, b, i, dead, err)
		return true
	case poison != nil:
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s cannot handle %s: %v", in.cfg.Role, describe(rec), err)
		if poison.lines != nil { // nobody knows where in the input a block begins
			line, _, _ := bytes.Cut(poison.lines.body, []byte{'\n'})
			n.Reason += fmt.Sprintf(" (the line %s)", excerpt(line))
		}
	default:
		n.Code, n.Reason = wire.CodeStop, fmt.Sprintf("role %s failed %d times on %s: %v", in.cfg.Role, in.cfg.Attempts, describe(rec), err)
	}
	if n.Code == wire.CodeAttempt {
		in.blame(rec.ID, rec.Attempt)
	}
	if n.Code == wire.CodeStop {
		t.stop(n)
	} else {
		rec.Calls.Discard()
		n.OutputsSent = b.sentOutputs(i)
		b.intake.retry(b, i, n)
	}
	return false
}

// peersMayWork reports whether the role has other nodes that are not known to fail alike.
func (in *Inlet) peersMayWork() bool {
	s := in.standing()
	return s != health.Unrated && s != health.FailingLikePeers
}

// stopUnlessPeersWork leaves it to the sender whether the run stops. A keyed record keeps its place meanwhile, and is retried.
func (in *Inlet) stopUnlessPeersWork(b *Batch, i int, n wire.Nack) {
	n.Reason = fmt.Sprintf("role %s: %s", in.cfg.Role, n.Reason)
	n.After = uint64(localPause.Milliseconds())
	b.Records[i].Calls.Discard()
	b.trees[i].stop(n)
	if b.emitters[i].keyed || in.gather != nil {
		n.Code = wire.CodeStop
		b.intake.retry(b, i, n)
	}
}

// describe names a record so that a person can find it.
func describe(rec *Record) string {
	if path := rec.Header["path"]; rec.IsFile() && path != "" {
		return "file " + path
	}
	if len(rec.Parts) > 0 {
		rec = &rec.Parts[0] // what is merged has no body of its own
	}
	return fmt.Sprintf("record %d of its source, %s", rec.ID.Seq, excerpt(rec.Body))
}

// excerpt is the first line of a body, quoted.
func excerpt(body []byte) string {
	line, _, more := bytes.Cut(body, []byte{'\n'})
	if len(line) > excerptBytes {
		line, more = line[:excerptBytes], true
	}
	if more {
		return fmt.Sprintf("which begins %q", line)
	}
	return fmt.Sprintf("%q", line)
}
