package text

import (
	"slices"
	"testing"
)

// TestSpreadSizesBlocksForWorkers checks that the first blocks are tiny, that no block is a large part of one worker's
// input, and that adding workers does not move earlier boundaries.
func TestSpreadSizesBlocksForWorkers(t *testing.T) {
	const size, workers = 300_000, 30
	s := NewBlockSizeLimiter(size)
	split := func(upTo int64) (blocks []int) {
		for before := int64(0); before < upTo; before += int64(blocks[len(blocks)-1]) {
			blocks = append(blocks, s.targetBytes(before, 0))
		}
		return blocks
	}
	s.SetWorkers(workers)
	half := split(size / 2)
	if half[workers-1] != 1 || slices.Max(half) != size/workers/fullBlocksPerWorker {
		t.Errorf("block %d has %d bytes, and the largest %d", workers, half[workers-1], slices.Max(half))
	}
	s.SetWorkers(2 * workers)
	all := split(size)
	if !slices.Equal(all[:len(half)], half) {
		t.Error("the first half is cut in another way when it is read again")
	}
	if last := all[len(all)-1]; last != size/(2*workers)/fullBlocksPerWorker/endShrinkFactor {
		t.Errorf("the last block has %d bytes", last)
	}
}
