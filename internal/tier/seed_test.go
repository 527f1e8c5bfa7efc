package tier

import (
	"slices"
	"testing"
)

func TestConsecutiveSeedsCoverEachCaseOnce(t *testing.T) {
	const shares = 4
	cases := Range(24, 10)
	var got []uint64
	for _, seed := range Range(1<<63, shares) {
		got = append(got, everyNth(cases, shares, seed)...)
	}
	if slices.Sort(got); !slices.Equal(got, cases) {
		t.Errorf("the shares have %v, want %v", got, cases)
	}
}
