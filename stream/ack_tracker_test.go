package stream

import "testing"

// A distant link may use all its credit for a single batch.
func TestSlabOfTheLargestBatch(t *testing.T) {
	var p slabPool
	s := p.get(maxOutstandingCredit, nil, 0)
	if len(s.trackers) < maxOutstandingCredit {
		t.Errorf("the slab has %d trees, want %d", len(s.trackers), maxOutstandingCredit)
	}
	p.put(s)
}
