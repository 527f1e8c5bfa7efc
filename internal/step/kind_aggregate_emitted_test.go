package step

import "testing"

func TestEmittedWindowsDetectsRepeats(t *testing.T) {
	first := ParseEmittedWindows(nil)
	first.add(windowSpan{1, 10, 20})
	for _, c := range []struct {
		next windowSpan
		want int
	}{
		{windowSpan{1, 19, 30}, 1},
		{windowSpan{1, 0, 11}, 1},
		{windowSpan{1, 20, 30}, 0},
		{windowSpan{2, 10, 20}, 0},
	} {
		second := ParseEmittedWindows(first.Bytes())
		second.add(c.next)
		if second.NumRepeated() != c.want {
			t.Errorf("%+v continues %d windows, want %d", c.next, second.NumRepeated(), c.want)
		}
	}
}

func FuzzParseEmitted(f *testing.F) {
	f.Add(make([]byte, encodedSpanBytes+1))
	f.Fuzz(func(t *testing.T, stored []byte) {
		e := ParseEmittedWindows(stored)
		e.add(windowSpan{1, 2, 3})
		if got := len(e.Bytes()); got > maxStoredWindows*encodedSpanBytes {
			t.Errorf("it stores %d bytes", got)
		}
	})
}

func TestEmittedWindowsAreAppendedWhileTheyFit(t *testing.T) {
	for size, want := range map[int]bool{encodedSpanBytes: true, encodedSpanBytes + 1: false, maxStoredWindows * encodedSpanBytes: false} {
		stored := make([]byte, size)
		e := ParseEmittedWindows(stored)
		e.add(windowSpan{1, 2, 3})
		suffix, fits := e.Suffix(stored)
		if stored = append(stored, suffix...); !fits {
			stored = e.Bytes()
		}
		next := ParseEmittedWindows(stored)
		if next.add(windowSpan{1, 2, 3}); fits != want || next.NumRepeated() != 1 {
			t.Errorf("after %d bytes: fits is %v, want %v; the window is repeated %d times, want 1", size, fits, want, next.NumRepeated())
		}
	}
}
