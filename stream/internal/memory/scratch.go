package memory

import "sync"

// minScratchBytes is the size from which a slice is worth pooling. Allocating one clears it, and brings the next collection closer.
const minScratchBytes = 16 << 10

var scratchPool sync.Pool // of *[]byte

// GetScratch returns an empty slice with at least the given capacity. It is for short-lived copies of records with buffers,
// which mostly have one size.
func GetScratch(size int) []byte {
	if size >= minScratchBytes {
		if pooled, _ := scratchPool.Get().(*[]byte); pooled != nil && size <= cap(*pooled) && cap(*pooled) <= 4*size {
			return (*pooled)[:0]
		}
		size += size / 8 // The next record may be slightly larger.
	}
	return make([]byte, 0, size)
}

// PutScratch makes a slice available to GetScratch. Nothing may use it afterward.
func PutScratch(b []byte) {
	if cap(b) >= minScratchBytes {
		scratchPool.Put(new(b))
	}
}
