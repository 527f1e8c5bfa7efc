package step

import "testing"

func TestEmittedFindsContinuedWindows(t *testing.T) {
	first := ParseEmittedWindows(nil)
	first.add(span{1, 10, 20})
	for _, c := range []struct {
		next span
		want int
	}{
		{span{1, 19, 30}, 1},
		{span{1, 0, 11}, 1},
		{span{1, 20, 30}, 0},
		{span{2, 10, 20}, 0},
	} {
		second := ParseEmittedWindows(first.Bytes())
		second.add(c.next)
		if second.NumRepeated() != c.want {
			t.Errorf("%+v continues %d windows, want %d", c.next, second.NumRepeated(), c.want)
		}
	}
}

func FuzzParseEmitted(f *testing.F) {
	f.Add(make([]byte, spanBytes+1))
	f.Fuzz(func(t *testing.T, stored []byte) {
		e := ParseEmittedWindows(stored)
		e.add(span{1, 2, 3})
		if got := len(e.Bytes()); got > spansMax*spanBytes {
			t.Errorf("it stores %d bytes", got)
		}
	})
}
