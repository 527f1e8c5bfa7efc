package brokermsg

import (
	"strings"
	"testing"
)

func FuzzInputID(f *testing.F) {
	f.Add(uint64(1), ^uint64(0), strings.Repeat("x", 32))
	f.Fuzz(func(t *testing.T, path, sum uint64, value string) {
		if p, s, ok := ParseInputID(FormatInputID(path, sum)); !ok || p != path || s != sum {
			t.Errorf("%x, %x came back as %x, %x, %v", path, sum, p, s, ok)
		}
		if p, s, ok := ParseInputID(value); ok && !strings.EqualFold(FormatInputID(p, s), value) {
			t.Errorf("%q was accepted as %x, %x", value, p, s)
		}
	})
}
