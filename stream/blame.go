package stream

import (
	"errors"

	"weir/stream/wire"
)

// blamesMax is how many failed records an inlet remembers: more than the handlers have of a few links.
const blamesMax = 1024

// blames is how often records have failed here. Their senders count that too, but the NACK that says so is lost with a link
// that ends meanwhile. Without blames, a record that takes long and fails could come for ever. The inlet's mu guards it.
type blames map[ID]int

// note remembers a failure.
func (b *blames) note(id ID, attempt int) {
	if *b == nil {
		*b = make(blames)
	}
	if len(*b) == blamesMax {
		for other := range *b { // any
			delete(*b, other)
			break
		}
	}
	id.Sum = 0 // not known when a record comes
	(*b)[id] = attempt
}

// recall corrects the attempt of a record that comes again with too low a number.
func (b blames) recall(r *wire.Record) {
	if len(b) == 0 {
		return
	}
	if n := b[ID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path}]; uint64(n) >= r.Attempt {
		r.Attempt = uint64(n) + 1
	}
}

// givenUpMax is how many dead letters an inlet remembers. Only those since the last checkpoint of their tap can come again.
const givenUpMax = 4096

// givenUp is the newest records of keyed edges that became dead letters here. Such a record comes again if its ack was lost, or if its
// tap reads it again. It must stay a dead letter, because later records of its key have passed it. The inlet's mu guards it.
type givenUp struct {
	attempts blames
	reasons  map[ID]error
	order    []ID // the oldest first
}

// note remembers a dead letter.
func (g *givenUp) note(id ID, attempt int, reason error) {
	id.Sum = 0
	if g.reasons[id] != nil {
		return
	}
	if g.reasons == nil {
		g.attempts = make(blames)
		g.reasons = make(map[ID]error)
	}
	if len(g.order) == givenUpMax {
		delete(g.attempts, g.order[0])
		delete(g.reasons, g.order[0])
		g.order = g.order[1:]
	}
	g.attempts[id] = max(attempt, 1)
	g.reasons[id] = reason
	g.order = append(g.order, id)
}

// recall raises the attempt of a keyed record that is a dead letter. So it is alone in its batch, where Batch.refusal finds it.
func (g *givenUp) recall(r *wire.Record) {
	if r.Keyed {
		g.attempts.recall(r)
	}
}

// Remember tells the inlet of a dead letter that its role has made before, of which the record's ID and attempt and the reason count. If that
// record comes again by a keyed edge, no handler gets it, and it stays a dead letter. Tell the oldest first.
func (in *Inlet) Remember(l Letter) {
	in.noteLetter(&l.Record, errors.New(l.Reason))
}

func (in *Inlet) noteLetter(rec *Record, reason error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.givenUp.note(rec.ID, rec.Attempt, reason)
}
