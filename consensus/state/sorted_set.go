package state

import "github.com/google/btree"

// treeDegree keeps the B-tree nodes small, because each log entry copies the paths that it modifies.
const treeDegree = 16

// sortedSet is the subset of a copy-on-write B-tree's methods that Backlog and JobIDs use.
//
// It is an interface only to keep builds fast. Go compiles the methods of a generic type again in every package that
// can reach the type through fields and signatures, and most packages can reach State.
type sortedSet[T any] interface {
	// clone returns a copy in constant time. Other goroutines may read the original concurrently.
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

// btreeSet implements sortedSet.
type btreeSet[T any] struct{ *btree.BTreeG[T] }

func newSortedSet[T any](less func(a, b T) bool) sortedSet[T] {
	return btreeSet[T]{btree.NewG(treeDegree, less)}
}

func (s btreeSet[T]) clone() sortedSet[T] {
	header := *s.BTreeG // Clone writes to its receiver, so call it on a copy
	return btreeSet[T]{header.Clone()}
}
