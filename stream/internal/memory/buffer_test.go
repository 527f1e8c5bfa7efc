package memory

import (
	"testing"

	"weir/stream/wire"
)

// A slot may move twice while a batch is being filled, so records are decoded from a buffer that is still growing.
func TestDecodeFromGrowingBuffer(t *testing.T) {
	c := NewBuffer(1 << 10)
	for seq := range uint64(3) {
		c.AppendRecord(seq, &wire.Record{Seq: 10 + seq, Attempt: 1})
		var r wire.Record
		if c.DecodeRecord(seq, &r); r.Seq != 10+seq {
			t.Errorf("found record %d at link seq %d", r.Seq, seq)
		}
	}
}
