package step

import "testing"

func TestEmittedFindsContinuedWindows(t *testing.T) {
	first := ParseEmitted(nil)
	first.add(span{1, 10, 20})
	first.finish(1)
	for _, c := range []struct {
		next  span
		input uint64
		want  int
	}{
		{span{1, 19, 30}, 2, 1},
		{span{1, 0, 11}, 2, 1},
		{span{1, 20, 30}, 2, 0},
		{span{2, 10, 20}, 2, 0},
		{span{1, 10, 20}, 1, 0}, // The same result is computed again.
	} {
		second := ParseEmitted(first.Bytes())
		second.add(c.next)
		if second.finish(c.input); second.Continued() != c.want {
			t.Errorf("%+v of input %d continues %d windows, want %d", c.next, c.input, second.Continued(), c.want)
		}
	}
}

func FuzzParseEmitted(f *testing.F) {
	f.Add(make([]byte, 8+spanBytes+1))
	f.Fuzz(func(t *testing.T, stored []byte) {
		e := ParseEmitted(stored)
		e.add(span{1, 2, 3})
		if got := len(e.Bytes()); got > 8+spansMax*spanBytes {
			t.Errorf("it stores %d bytes", got)
		}
	})
}
