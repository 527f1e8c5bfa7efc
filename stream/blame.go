package stream

import "weir/stream/wire"

// blamesMax is how many failed records an inlet remembers: more than the handlers have of a few links.
const blamesMax = 1024

// blames is how often records have failed here. Their senders count that too, but the NACK that says so is lost with a link
// that ends meanwhile. Without blames, a record that takes long and fails could come for ever. The inlet's mu guards it.
type blames map[ID]blame

// blame is the last failure of a record.
type blame struct {
	attempt int
	letter  error // It is set if the record came by a keyed edge and is a dead letter. Later records of its key have gone on since.
}

// note remembers a failure.
func (b *blames) note(id ID, last blame) {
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
	(*b)[id] = last
}

// recall corrects the attempt of a record that comes again with too low a number.
func (b blames) recall(r *wire.Record) {
	if len(b) == 0 {
		return
	}
	if n := b[ID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path}].attempt; uint64(n) >= r.Attempt {
		r.Attempt = uint64(n) + 1
	}
}
