package stream

import (
	"slices"
	"testing"
)

// branchPath returns the sequence path of copy i of n, for a fork within the path t.
func branchPath(t sequencePath, fork uint64, i, n int) sequencePath {
	return slices.Clone(t).appendFork(fork).appendDigest(1<<40).appendDigest(2<<40).appendIndex(i, i == n-1)
}

func TestCompleteFork(t *testing.T) {
	a, b := branchPath(sequencePath{0}, 7, 0, 2), branchPath(sequencePath{0}, 7, 1, 2)
	fromA := slices.Clone(a).appendIndex(0, true)
	firstOfA := slices.Clone(a).appendDigest(3<<40).appendIndex(0, false)
	fromB := slices.Clone(b).appendIndex(0, true)
	innerC, innerD := branchPath(fromB, 9, 0, 2), branchPath(fromB, 9, 1, 2)
	for _, c := range []struct {
		name  string
		paths []sequencePath
		want  []int
	}{
		{"a letter and a part", []sequencePath{b, fromA}, []int{1, 0}},
		{"two letters", []sequencePath{a, b}, []int{0, 1}},
		{"a letter alone", []sequencePath{b}, nil},
		{"one of two outputs", []sequencePath{b, firstOfA}, nil},
		{"a letter without a place", []sequencePath{nil, fromA, fromB}, []int{1, 2}},
		{"a later attempt has succeeded", []sequencePath{a, b, fromA}, []int{2, 1}},
		{"an inner fork", []sequencePath{fromA, innerC, innerD}, []int{0, 1, 2}},
		{"half of an inner fork", []sequencePath{fromA, innerD}, nil},
	} {
		var pieces []Letter
		for _, trail := range c.paths {
			pieces = append(pieces, Letter{Trail: trail})
		}
		if got := CompleteFork(pieces); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func FuzzCompleteFork(f *testing.F) {
	f.Add([]byte(branchPath(rootSequencePath, 7, 0, 2)), []byte(branchPath(rootSequencePath, 7, 1, 2)))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		pieces := make([]Letter, 2)
		pieces[0].setForkPosition(a)
		pieces[1].setForkPosition(b)
		for _, i := range CompleteFork(pieces) {
			if pieces[i].Forks() == 0 || pieces[i].Fork == "" {
				t.Errorf("piece %d completes a fork, and is within none", i)
			}
		}
	})
}
