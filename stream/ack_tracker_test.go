package stream

import (
	"testing"

	"weir/stream/internal/link"
)

// A distant link may use all its credit for a single batch.
func TestSlabOfTheLargestBatch(t *testing.T) {
	var p slabPool
	s := p.get(link.MaxOutstandingCredit, nil, 0)
	if len(s.trackers) < link.MaxOutstandingCredit {
		t.Errorf("the slab has %d trees, want %d", len(s.trackers), link.MaxOutstandingCredit)
	}
	p.put(s)
}
