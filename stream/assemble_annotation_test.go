package stream

import (
	"bytes"
	"slices"
	"testing"
)

// forkCopyPath returns the sequence path of copy n of a fork with two branches.
func forkCopyPath(parent sequencePath, n int) sequencePath {
	return parent.withKind(0).appendFork(7).appendDigest(1).appendDigest(2).appendIndex(n, n == 1)
}

func TestAnnotationsEndAtTheirMerge(t *testing.T) {
	outer, inner := []byte("outer.."), bytes.Repeat([]byte{0xff, 1}, 7)
	noted := forkCopyPath(sequencePath{0}, 0).appendIndex(0, true).appendAnnotation(outer)
	within := forkCopyPath(noted.withKind(0).appendIndex(0, true), 1)
	before, _, _, _ := within.withKind(0).appendIndex(0, true).appendAnnotation(inner).splitAtLastFork()
	for name, tc := range map[string]struct {
		of     sequencePath
		want   [][]byte
		direct bool
	}{
		"from the fork":            {forkCopyPath(sequencePath{0}, 1), nil, true},
		"by a role without a note": {forkCopyPath(sequencePath{0}, 1).appendIndex(0, true), nil, false},
		"by a role with one":       {noted, [][]byte{outer}, true},
		"by two":                   {noted.withKind(0).appendDigest(^uint64(0)).appendIndex(1, true).appendAnnotation(inner), [][]byte{outer, inner}, true},
		"within another fork":      {within.withKind(0).appendIndex(0, true).appendIndex(0, true).appendAnnotation(inner), [][]byte{inner}, false},
		"behind its merge":         {before, [][]byte{outer}, true},
	} {
		if got, direct := tc.of.annotations(); !slices.EqualFunc(got, tc.want, bytes.Equal) || direct != tc.direct {
			t.Errorf("%s: notes %q, direct %t; want %q, %t", name, got, direct, tc.want, tc.direct)
		}
	}
}

func TestAnnotationSizeIsBounded(t *testing.T) {
	if _, awaited := rootSequencePath.annotationCapacity(); awaited {
		t.Error("a record that no fork has sent may have a note")
	}
	bare := forkCopyPath(sequencePath{0}, 0)
	room, _ := bare.annotationCapacity()
	full := bare.withKind(0).appendAnnotation(make([]byte, room))
	if left, awaited := forkCopyPath(full, 0).annotationCapacity(); left != 0 || !awaited || len(full)-len(bare) != maxAnnotationPathBytes {
		t.Errorf("a note of %d bytes takes %d, and leaves room for %d", room, len(full)-len(bare), left)
	}
}

// Parts with annotations are assembled like any others. A part that is redelivered with a different annotation replaces
// the first.
func TestAnnotatedPartsCompleteGroup(t *testing.T) {
	var g assemblyGroup
	for i, tc := range []struct {
		branch int
		note   string
		whole  bool
	}{{0, "a", false}, {0, "b", false}, {1, "a long note", true}} {
		of := forkCopyPath(sequencePath{0}, tc.branch).appendIndex(0, true).appendAnnotation([]byte(tc.note))
		p := groupPart{}
		p.rec.Trail = of
		_, _, p.elems, _ = of.splitAtLastFork()
		if g.add(&p); g.isComplete() != tc.whole || len(g.parts) != tc.branch+1 {
			t.Fatalf("after part %d the group has %d, and whole is %t", i, len(g.parts), g.isComplete())
		}
	}
}
