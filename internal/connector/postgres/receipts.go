package postgres

import (
	"maps"
	"sync"
)

// receipts tell which blocks were acked in the form that the journal has. A replay must not refresh those: one changed row would give
// its block another ID, and sinks would store all its rows again. Any goroutine may use it.
type receipts struct {
	mu     sync.Mutex
	blocks map[int64]bool // by number; false: it was sent in another form
}

// note records a block, unless it is known. So the ack of a block that was noted as changed does not count.
func (r *receipts) note(number int64, same bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.blocks == nil {
		r.blocks = make(map[int64]bool)
	}
	if _, known := r.blocks[number]; !known {
		r.blocks[number] = same
	}
}

func (r *receipts) has(number int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.blocks[number]
}

func (r *receipts) all() (numbers []int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for number, same := range r.blocks {
		if same {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// trim forgets the blocks below a number.
func (r *receipts) trim(first int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.blocks, func(number int64, _ bool) bool { return number < first })
}
