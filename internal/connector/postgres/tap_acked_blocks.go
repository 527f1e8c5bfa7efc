package postgres

import (
	"maps"
	"sync"
)

// ackedBlocks tracks which blocks of a Postgres table tap must not change when they are sent again.
//
// The tap sends rows in blocks, and keeps a copy of each block on disk, in its journal. After a restart, the next reader
// sends the journal's blocks again. It may first read their rows from the table again, to send their current values. It
// must not do so for a block that was acked with exactly the contents that the journal has. A record's ID includes a hash of
// its body, so one changed row would give the block a new ID, and sinks would store all of its rows a second time.
//
// A block that was sent with current values no longer matches the journal, so its ack must not count. ackedBlocks
// remembers those blocks too. It is safe for concurrent use.
type ackedBlocks struct {
	mu sync.Mutex
	// matchesJournal maps the record number of a block to true if it was acked with the contents that the journal has,
	// and to false if it was sent with other contents.
	matchesJournal map[int64]bool
}

// addIfAbsent records that a block was acked, if matchesJournal is true, or that it was sent with current values, if it is
// false. The first call for a block wins, so the later ack of a block with current values has no effect.
func (a *ackedBlocks) addIfAbsent(number int64, matchesJournal bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.matchesJournal == nil {
		a.matchesJournal = make(map[int64]bool)
	}
	if _, known := a.matchesJournal[number]; !known {
		a.matchesJournal[number] = matchesJournal
	}
}

// isAckedUnchanged reports whether a block was acked with the contents that the journal has.
func (a *ackedBlocks) isAckedUnchanged(number int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.matchesJournal[number]
}

// ackedUnchanged returns the record numbers of the blocks for which isAckedUnchanged is true, in no particular order.
func (a *ackedBlocks) ackedUnchanged() (numbers []int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for number, unchanged := range a.matchesJournal {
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
	maps.DeleteFunc(a.matchesJournal, func(number int64, _ bool) bool { return number < first })
}
