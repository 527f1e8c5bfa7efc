package seqpath

import (
	"slices"
	"testing"
)

func TestSplitAtLastFork(t *testing.T) {
	outer := Path{0}.AppendIndex(4, false)
	fork := slices.Clone(outer).AppendFork(7).AppendIndex(1, true).AppendIndex(0, true)
	before, id, since, ok := fork.SplitAtLastFork()
	if !ok || id != 7 || !slices.Equal(before, outer) || !slices.Equal(since, Path{0}.AppendIndex(1, true).AppendIndex(0, true).Elements()) {
		t.Errorf("cut %v into %v, %d, %v, %v", fork, before, id, since, ok)
	}
	if _, _, _, ok := outer.SplitAtLastFork(); ok {
		t.Errorf("%v has a fork", outer)
	}
}
