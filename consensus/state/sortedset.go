package state

import "github.com/google/btree"

// treeDegree keeps the nodes small, since each entry of the log copies the paths that it changes.
const treeDegree = 16

// sortedSet is the part of a B-tree that the backlog and the job IDs use.
//
// The interface keeps the build quick. Go compiles the methods of a generic type again in each package that can reach the type through
// fields and signatures, and most packages reach State.
type sortedSet[T any] interface {
	// clone returns a copy in constant time. Other goroutines may read the original meanwhile.
	clone() sortedSet[T]

	Len() int
	Get(key T) (T, bool)
	Min() (T, bool)
	ReplaceOrInsert(item T) (T, bool)
	Delete(key T) (T, bool)
	DeleteMin() (T, bool)
	Ascend(yield btree.ItemIteratorG[T])
	AscendGreaterOrEqual(pivot T, yield btree.ItemIteratorG[T])
	DescendLessOrEqual(pivot T, yield btree.ItemIteratorG[T])
}

type btreeSet[T any] struct{ *btree.BTreeG[T] }

func newSortedSet[T any](less func(a, b T) bool) sortedSet[T] {
	return btreeSet[T]{btree.NewG(treeDegree, less)}
}

func (s btreeSet[T]) clone() sortedSet[T] {
	header := *s.BTreeG // Clone writes to its receiver.
	return btreeSet[T]{header.Clone()}
}
