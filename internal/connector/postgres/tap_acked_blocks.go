package postgres

import (
	"maps"
	"sync"
)

// ackedBlocks tracks the blocks (records of several rows) that were acked with exactly the contents that the table
// tap's journal has. When a reader replays the journal, it may update rows to their current values, but it must
// leave these blocks alone. A single changed row would give the block a different ID, and sinks would store all of
// its rows a second time.
//
// ackedBlocks is safe for concurrent use.
type ackedBlocks struct {
	mu sync.Mutex
	// blocks is keyed by record number. False means that the block was sent with other contents than the journal has.
	blocks map[int64]bool
}

// record adds a block, unless it is already present. The first call wins, so the ack of a block that was recorded
// as changed has no effect.
func (a *ackedBlocks) record(number int64, unchanged bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.blocks == nil {
		a.blocks = make(map[int64]bool)
	}
	if _, known := a.blocks[number]; !known {
		a.blocks[number] = unchanged
	}
}

// contains reports whether a block was acked with the contents that the journal has.
func (a *ackedBlocks) contains(number int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.blocks[number]
}

// recordNumbers returns the numbers of the blocks for which contains is true, in no particular order.
func (a *ackedBlocks) recordNumbers() (numbers []int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for number, unchanged := range a.blocks {
		if unchanged {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// deleteBelow discards the blocks whose record number is less than first.
func (a *ackedBlocks) deleteBelow(first int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.blocks, func(number int64, _ bool) bool { return number < first })
}
