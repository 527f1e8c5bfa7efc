package endpoint

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"weir/stream"
)

// However many lines are rejected, all others are delivered, in a bounded number of tries.
func TestSiftDeliversAllGoodLines(t *testing.T) {
	const n = 4000
	lines := make([][]byte, n)
	for i := range lines {
		lines[i] = fmt.Append(nil, "line ", i)
	}
	for _, bad := range []func(i int) bool{
		func(i int) bool { return i == 1999 },
		func(i int) bool { return i%2 == 1 },
		func(int) bool { return true },
	} {
		delivered, tries := make([]int, n), 0
		var rejected rejectedLines
		err := rejected.Sift(lines, 0, nil, func(lo, hi int) error {
			tries++
			for i := lo; i < hi; i++ {
				if bad(i) {
					return stream.Poison(errors.New("no"))
				}
			}
			for i := lo; i < hi; i++ {
				delivered[i]++
			}
			return nil
		})
		if err != nil || tries > 2*n {
			t.Errorf("error %v after %d tries", err, tries)
		}
		var want [][]byte
		for i := range lines {
			if bad(i) {
				want = append(want, lines[i])
			}
			if (delivered[i] == 1) == bad(i) {
				t.Fatalf("line %d was taken %d times", i, delivered[i])
			}
		}
		if !bytes.Equal(bytes.Join(rejected.lines, nil), bytes.Join(want, nil)) {
			t.Errorf("%d lines are refused, want %d", len(rejected.lines), len(want))
		}
		if err := rejected.Err(); !stream.IsPoison(err) || !strings.HasPrefix(err.Error(), "line ") {
			t.Errorf("error %v, want a Poison of the first line", err)
		}
	}
}

// If the destination becomes unavailable, Sift stops and returns that error.
func TestSiftStopsOnTransientError(t *testing.T) {
	errUnavailable, tries := errors.New("away"), 0
	var rejected rejectedLines
	err := rejected.Sift(make([][]byte, 10), 0, stream.Poison(errors.New("all")), func(int, int) error {
		if tries++; tries == 3 {
			return errUnavailable
		}
		return stream.Poison(errors.New("no"))
	})
	if !errors.Is(err, errUnavailable) || tries != 3 {
		t.Errorf("error %v after %d tries", err, tries)
	}
}
