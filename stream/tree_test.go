package stream

import "testing"

// A far link may bring all its credit in one batch.
func TestSlabOfTheLargestBatch(t *testing.T) {
	var p slabs
	s := p.get(creditAheadMax, nil, 0)
	if len(s.trees) < creditAheadMax {
		t.Errorf("the slab has %d trees, want %d", len(s.trees), creditAheadMax)
	}
	p.put(s)
}
