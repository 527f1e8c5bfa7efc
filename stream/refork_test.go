package stream

import (
	"slices"
	"testing"
)

// branchTrail returns the trail of copy i among n of a fork within the trail t.
func branchTrail(t trail, fork uint64, i, n int) trail {
	return slices.Clone(t).fork(fork).digest(1<<40).digest(2<<40).step(i, i == n-1)
}

func TestCompleteFork(t *testing.T) {
	a, b := branchTrail(trail{0}, 7, 0, 2), branchTrail(trail{0}, 7, 1, 2)
	fromA := slices.Clone(a).step(0, true)
	firstOfA := slices.Clone(a).digest(3<<40).step(0, false)
	fromB := slices.Clone(b).step(0, true)
	innerC, innerD := branchTrail(fromB, 9, 0, 2), branchTrail(fromB, 9, 1, 2)
	for _, c := range []struct {
		name   string
		trails []trail
		want   []int
	}{
		{"a letter and a part", []trail{b, fromA}, []int{1, 0}},
		{"two letters", []trail{a, b}, []int{0, 1}},
		{"a letter alone", []trail{b}, nil},
		{"one of two outputs", []trail{b, firstOfA}, nil},
		{"a letter without a place", []trail{nil, fromA, fromB}, []int{1, 2}},
		{"a later attempt has succeeded", []trail{a, b, fromA}, []int{2, 1}},
		{"an inner fork", []trail{fromA, innerC, innerD}, []int{0, 1, 2}},
		{"half of an inner fork", []trail{fromA, innerD}, nil},
	} {
		var pieces []Letter
		for _, trail := range c.trails {
			pieces = append(pieces, Letter{Trail: trail})
		}
		if got := CompleteFork(pieces); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func FuzzCompleteFork(f *testing.F) {
	f.Add([]byte(branchTrail(rootTrail, 7, 0, 2)), []byte(branchTrail(rootTrail, 7, 1, 2)))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		pieces := make([]Letter, 2)
		pieces[0].place(a)
		pieces[1].place(b)
		for _, i := range CompleteFork(pieces) {
			if pieces[i].Forks() == 0 || pieces[i].Fork == "" {
				t.Errorf("piece %d completes a fork, and is within none", i)
			}
		}
	})
}
