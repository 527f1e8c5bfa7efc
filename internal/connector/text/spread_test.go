package text

import (
	"slices"
	"testing"
)

// TestSpread checks that the first blocks are tiny, that none is much of a worker's share, and that more workers leave earlier cuts alone.
func TestSpread(t *testing.T) {
	const size, workers = 300_000, 30
	s := NewSpread(size)
	cut := func(upTo int64) (blocks []int) {
		for before := int64(0); before < upTo; before += int64(blocks[len(blocks)-1]) {
			blocks = append(blocks, s.target(before, 0))
		}
		return blocks
	}
	s.SetWorkers(workers)
	half := cut(size / 2)
	if half[workers-1] != 1 || slices.Max(half) != size/workers/spreadEach {
		t.Errorf("block %d has %d bytes, and the largest %d", workers, half[workers-1], slices.Max(half))
	}
	s.SetWorkers(2 * workers)
	all := cut(size)
	if !slices.Equal(all[:len(half)], half) {
		t.Error("the first half is cut in another way when it is read again")
	}
	if last := all[len(all)-1]; last != size/(2*workers)/spreadEach/spreadTaper {
		t.Errorf("the last block has %d bytes", last)
	}
}
