package stream

import (
	"bytes"
	"slices"
	"testing"
)

// copyTrail is the trail of one of the two copies of a fork.
func copyTrail(of trail, n int) trail {
	return of.become(0).fork(7).digest(1).digest(2).step(n, n == 1)
}

func TestNotesEndAtTheirMerge(t *testing.T) {
	outer, inner := []byte("outer.."), bytes.Repeat([]byte{0xff, 1}, 7)
	noted := copyTrail(trail{0}, 0).step(0, true).note(outer)
	within := copyTrail(noted.become(0).step(0, true), 1)
	before, _, _, _ := within.become(0).step(0, true).note(inner).cut()
	for name, tc := range map[string]struct {
		of     trail
		want   [][]byte
		direct bool
	}{
		"from the fork":            {copyTrail(trail{0}, 1), nil, true},
		"by a role without a note": {copyTrail(trail{0}, 1).step(0, true), nil, false},
		"by a role with one":       {noted, [][]byte{outer}, true},
		"by two":                   {noted.become(0).digest(^uint64(0)).step(1, true).note(inner), [][]byte{outer, inner}, true},
		"within another fork":      {within.become(0).step(0, true).step(0, true).note(inner), [][]byte{inner}, false},
		"behind its merge":         {before, [][]byte{outer}, true},
	} {
		if got, direct := tc.of.notes(); !slices.EqualFunc(got, tc.want, bytes.Equal) || direct != tc.direct {
			t.Errorf("%s: notes %q, direct %t; want %q, %t", name, got, direct, tc.want, tc.direct)
		}
	}
}

func TestNotesHaveABound(t *testing.T) {
	if _, awaited := rootTrail.noteRoom(); awaited {
		t.Error("a record that no fork has sent may have a note")
	}
	bare := copyTrail(trail{0}, 0)
	room, _ := bare.noteRoom()
	full := bare.become(0).note(make([]byte, room))
	if left, awaited := copyTrail(full, 0).noteRoom(); left != 0 || !awaited || len(full)-len(bare) != notesBytesMax {
		t.Errorf("a note of %d bytes takes %d, and leaves room for %d", room, len(full)-len(bare), left)
	}
}

// Parts with notes are put together as those without. A part that comes again with another note takes the place of the first.
func TestNotedPartsAreWhole(t *testing.T) {
	var g group
	for i, tc := range []struct {
		branch int
		note   string
		whole  bool
	}{{0, "a", false}, {0, "b", false}, {1, "a long note", true}} {
		of := copyTrail(trail{0}, tc.branch).step(0, true).note([]byte(tc.note))
		p := part{}
		p.rec.Trail = of
		_, _, p.steps, _ = of.cut()
		if g.add(&p); g.whole() != tc.whole || len(g.parts) != tc.branch+1 {
			t.Fatalf("after part %d the group has %d, and whole is %t", i, len(g.parts), g.whole())
		}
	}
}
