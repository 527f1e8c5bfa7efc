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
