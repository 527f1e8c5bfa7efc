package stream

import (
	"sync/atomic"
	"time"

	"weir/stream/wire"
)

// block is a batch that was read. Its records are parts of its chunk's buffer, which is freed when all of them are handled.
type block struct {
	r     *Receiver
	c     *chunk
	slab  *slab
	batch wire.Batch
	left  int // records not taken
	at    time.Time
	refs  atomic.Int32 // the queue, and each Batch that has records of it

	rec    wire.Record // the next one, when peeked
	peeked bool
}

// peek decodes the next record.
func (bl *block) peek() error {
	if bl.peeked {
		return nil
	}
	bl.peeked = true
	return bl.batch.Next(&bl.rec)
}

// take takes the peeked record and returns its tree.
func (bl *block) take() *tree {
	t := &bl.slab.trees[bl.batch.Count-bl.left]
	bl.left--
	bl.peeked = false
	return t
}

func (bl *block) release(b *Budget) {
	if bl.refs.Add(-1) == 0 {
		b.chunks.put(bl.c)
	}
}
