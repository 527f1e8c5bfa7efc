package read

import (
	"sync"

	"weir/internal/connector/text"
	"weir/stream"
)

// remembering is the reader of a followTap. Its generation lasts across rotations, so checkpoints bring the files that have gone to the
// ledger.
type remembering struct {
	stream.Reader

	mu      sync.Mutex
	book    book
	left    []leftFile // The last lines of these files are not acked yet.
	unsaved bool       // The cluster lacks the book.
}

// leftFile is a file that the follower has left.
type leftFile struct {
	goneFile
	before int64 // It ends after so many bytes of the partition.
}

// followerOf returns the source of a followTap's reader.
func followerOf(r stream.Reader) *follower {
	if skips, ok := r.(*skipper); ok {
		r = skips.Reader
	}
	return r.(*text.Reader).Source().(*follower)
}

func (t followBeyond) remember(lines stream.Reader, err error) (stream.Reader, error) {
	if err != nil {
		return nil, err
	}
	r := &remembering{Reader: lines, book: t.book.clone()}
	r.book.kind = ledgerBehind
	followerOf(lines).leaves = func(mark bookmark) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.left = append(r.left, leftFile{mark.gone(keyOf(t.path)), mark.before})
	}
	return r, nil
}

// Acked implements stream.AckedReader.
func (r *remembering) Acked(at stream.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	mark, err := parseBookmark(string(at))
	for err == nil && len(r.left) > 0 && r.left[0].before <= mark.before {
		r.book.remember(r.left[0].goneFile)
		r.book.entries[keyOnly] = string(mark.append(nil))
		r.left = r.left[1:]
		r.unsaved = true
	}
}

// Interim returns a ledger if a file has gone since the last one. See connector.ReaderCapabilities.
func (r *remembering) Interim() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.unsaved {
		return nil
	}
	r.unsaved = false
	return r.book.ledger()
}
