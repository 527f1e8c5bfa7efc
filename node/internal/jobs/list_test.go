package jobs

import "testing"

func FuzzCursor(f *testing.F) {
	f.Add("50.1790000000000.7.0.pages")
	f.Add("-1.2.3")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseCursor(text); err == nil && text != "" && c.String() != text {
			t.Errorf("%q was read as %v", text, c)
		}
	})
}
