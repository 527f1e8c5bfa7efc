package acktrack

import (
	"testing"

	"weir/stream/internal/link"
)

// A distant link may use all its credit for a single batch.
func TestSlabOfTheLargestBatch(t *testing.T) {
	var p SlabPool
	s := p.Get(link.MaxOutstandingCredit, nil, 0)
	if len(s.Trackers) < link.MaxOutstandingCredit {
		t.Errorf("the slab has %d trees, want %d", len(s.Trackers), link.MaxOutstandingCredit)
	}
	p.put(s)
}
