package assembly

import (
	"slices"
	"testing"

	"weir/stream"
	"weir/stream/internal/seqpath"
)

// branchPath returns the sequence path of copy i of n, for a fork within the path t.
func branchPath(t seqpath.Path, fork uint64, i, n int) seqpath.Path {
	return slices.Clone(t).AppendFork(fork).AppendDigest(1<<40).AppendDigest(2<<40).AppendIndex(i, i == n-1)
}

func TestCompleteFork(t *testing.T) {
	a, b := branchPath(seqpath.Path{0}, 7, 0, 2), branchPath(seqpath.Path{0}, 7, 1, 2)
	fromA := slices.Clone(a).AppendIndex(0, true)
	firstOfA := slices.Clone(a).AppendDigest(3<<40).AppendIndex(0, false)
	fromB := slices.Clone(b).AppendIndex(0, true)
	innerC, innerD := branchPath(fromB, 9, 0, 2), branchPath(fromB, 9, 1, 2)
	for _, c := range []struct {
		name  string
		paths []seqpath.Path
		want  []int
	}{
		{"a letter and a part", []seqpath.Path{b, fromA}, []int{1, 0}},
		{"two letters", []seqpath.Path{a, b}, []int{0, 1}},
		{"a letter alone", []seqpath.Path{b}, nil},
		{"one of two outputs", []seqpath.Path{b, firstOfA}, nil},
		{"a letter without a place", []seqpath.Path{nil, fromA, fromB}, []int{1, 2}},
		{"a later attempt has succeeded", []seqpath.Path{a, b, fromA}, []int{2, 1}},
		{"an inner fork", []seqpath.Path{fromA, innerC, innerD}, []int{0, 1, 2}},
		{"half of an inner fork", []seqpath.Path{fromA, innerD}, nil},
	} {
		var pieces []stream.Letter
		for _, trail := range c.paths {
			pieces = append(pieces, stream.Letter{SequencePath: trail})
		}
		if got := CompleteFork(pieces); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func FuzzCompleteFork(f *testing.F) {
	f.Add([]byte(branchPath(seqpath.Root, 7, 0, 2)), []byte(branchPath(seqpath.Root, 7, 1, 2)))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		pieces := make([]stream.Letter, 2)
		SetForkPosition(&pieces[0], a)
		SetForkPosition(&pieces[1], b)
		for _, i := range CompleteFork(pieces) {
			if _, forks := seqpath.Path(pieces[i].SequencePath).WithoutForkIDs(); forks == 0 || pieces[i].Fork == "" {
				t.Errorf("piece %d completes a fork, and is within none", i)
			}
		}
	})
}
