package state

import "github.com/google/btree"

// treeDegree keeps the nodes of the B-tree small. The tree is copy-on-write, so each Raft log entry that changes an item
// copies all tree nodes from the root to that item.
const treeDegree = 16

// sortedSet lists those methods of a copy-on-write B-tree that the State needs for its waiting jobs (Backlog) and for the
// IDs of past jobs (JobIDs).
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
	shallowCopy := *s.BTreeG // Clone writes to its receiver, so call it on a copy
	return btreeSet[T]{shallowCopy.Clone()}
}
