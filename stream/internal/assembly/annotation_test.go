package assembly

import (
	"bytes"
	"slices"
	"testing"

	"weir/stream/internal/seqpath"
)

// forkCopyPath returns the sequence path of copy n of a fork with two branches.
func forkCopyPath(parent seqpath.Path, n int) seqpath.Path {
	return parent.WithKind(0).AppendFork(7).AppendDigest(1).AppendDigest(2).AppendIndex(n, n == 1)
}

func TestAnnotationsEndAtTheirMerge(t *testing.T) {
	outer, inner := []byte("outer.."), bytes.Repeat([]byte{0xff, 1}, 7)
	noted := forkCopyPath(seqpath.Path{0}, 0).AppendIndex(0, true).AppendAnnotation(outer)
	within := forkCopyPath(noted.WithKind(0).AppendIndex(0, true), 1)
	before, _, _, _ := within.WithKind(0).AppendIndex(0, true).AppendAnnotation(inner).SplitAtLastFork()
	for name, tc := range map[string]struct {
		of     seqpath.Path
		want   [][]byte
		direct bool
	}{
		"from the fork":            {forkCopyPath(seqpath.Path{0}, 1), nil, true},
		"by a role without a note": {forkCopyPath(seqpath.Path{0}, 1).AppendIndex(0, true), nil, false},
		"by a role with one":       {noted, [][]byte{outer}, true},
		"by two":                   {noted.WithKind(0).AppendDigest(^uint64(0)).AppendIndex(1, true).AppendAnnotation(inner), [][]byte{outer, inner}, true},
		"within another fork":      {within.WithKind(0).AppendIndex(0, true).AppendIndex(0, true).AppendAnnotation(inner), [][]byte{inner}, false},
		"behind its merge":         {before, [][]byte{outer}, true},
	} {
		if got, direct := tc.of.Annotations(); !slices.EqualFunc(got, tc.want, bytes.Equal) || direct != tc.direct {
			t.Errorf("%s: notes %q, direct %t; want %q, %t", name, got, direct, tc.want, tc.direct)
		}
	}
}

func TestAnnotationSizeIsBounded(t *testing.T) {
	if _, awaited := seqpath.Root.AnnotationCapacity(); awaited {
		t.Error("a record that no fork has sent may have a note")
	}
	bare := forkCopyPath(seqpath.Path{0}, 0)
	room, _ := bare.AnnotationCapacity()
	full := bare.WithKind(0).AppendAnnotation(make([]byte, room))
	if left, awaited := forkCopyPath(full, 0).AnnotationCapacity(); left != 0 || !awaited || len(full)-len(bare) != seqpath.MaxAnnotationPathBytes {
		t.Errorf("a note of %d bytes takes %d, and leaves room for %d", room, len(full)-len(bare), left)
	}
}

// Parts with annotations are assembled like any others. A part that is redelivered with a different annotation replaces
// the first.
func TestAnnotatedPartsCompleteGroup(t *testing.T) {
	var g Group
	for i, tc := range []struct {
		branch int
		note   string
		whole  bool
	}{{0, "a", false}, {0, "b", false}, {1, "a long note", true}} {
		of := forkCopyPath(seqpath.Path{0}, tc.branch).AppendIndex(0, true).AppendAnnotation([]byte(tc.note))
		p := Part{}
		p.Record.SequencePath = of
		_, _, p.elems, _ = of.SplitAtLastFork()
		if g.add(&p); g.isComplete() != tc.whole || len(g.parts) != tc.branch+1 {
			t.Fatalf("after part %d the group has %d, and whole is %t", i, len(g.parts), g.isComplete())
		}
	}
}
