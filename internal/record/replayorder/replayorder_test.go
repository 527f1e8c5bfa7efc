package replayorder

import "testing"

func FuzzParse(f *testing.F) {
	f.Add(Position{1, 0xabc, 3, 1 << 63, 5}.String())
	f.Add("1-2")
	f.Fuzz(func(t *testing.T, text string) {
		p, ok := Parse(text)
		if again, _ := Parse(p.String()); again != p || !ok && p != (Position{}) {
			t.Errorf("%q gives %v, %t, and then %v", text, p, ok, again)
		}
	})
}

func TestOrderOfLinesThatFailedInOneBlock(t *testing.T) {
	for _, c := range []struct {
		written, replayed uint64 // the line numbers
		isKnown           bool
	}{{40, 1, true}, {1, 40, false}, {7, 7, false}, {40, 0, false}} {
		order, isKnown := Position{Line: c.written}.Compare(Position{Line: c.replayed})
		if isKnown != c.isKnown || isKnown && order <= 0 {
			t.Errorf("line %d against line %d: got %d, %t; want it known to be later: %t", c.written, c.replayed, order, isKnown, c.isKnown)
		}
	}
}
