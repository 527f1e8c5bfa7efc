package dedup

import (
	"math/rand/v2"
	"testing"

	"weir/stream/wire"
)

// Two sets get the same records. One never takes the fast path, because its cache of recent paths is always empty.
func TestSoleOutputFastPathChangesNoOutcome(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		rarely := func() uint64 { return rng.Uint64N(60) / 59 }
		var fast, slow Set
		for step := range uint64(300) {
			id := ID{Seq: step/2 + rng.Uint64N(6), Path: 5 ^ rarely() ^ rarely()<<1, Sum: 7 + rarely()}
			lineage := wire.Lineage{Origin: uint32(1 + rarely()), ForkPath: uint32(rarely()), Share: rarely()}
			clear(slow.generationFor(0).recent[:])
			if got, want := fast.CheckAndMark(&id, lineage), slow.CheckAndMark(&id, lineage); got != want {
				t.Fatalf("seed %d, step %d: got outcome %d, want %d", seed, step, got, want)
			}
			switch rng.IntN(20) {
			case 0:
				fast.Commit()
				slow.Commit()
			case 1:
				fast.Rollback()
				slow.Rollback()
			}
		}
	}
}
