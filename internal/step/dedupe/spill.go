package dedupe

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
)

const (
	sumBytes = 16
	// pageSums is how many sums share a page, which one lookup reads.
	pageSums  = 32
	pageBytes = pageSums * sumBytes
	// pageLoad is how many sums a page has on average when the file is doubled. Then fewer than one in a hundred find no room.
	pageLoad = 24
	// chunkPages is how many pages are rewritten at once, and the size of a new file.
	chunkPages = 512
	// pagesMax bounds the file at 256 MiB, or 12.5 million sums. Each add rewrites all of it.
	pagesMax = 1 << 19
)

// spill is a hash table in an unlinked file, for the sums that memory has no room for. A lookup is one small read, and any core can
// make it. It is only a cache: it may lack any sum, and gives up at its first error. The collector closes its file.
type spill struct {
	dir    string      // If it is empty, the file is in os.TempDir.
	onFail func(error) // It may be nil.

	file   *os.File
	pages  uint64 // It is a power of two, or 0 while there is no file.
	used   uint64
	failed bool
}

func (s *spill) pageOf(h sum) uint64 { return h.hi & (s.pages - 1) }

// has reports whether the file has a sum. Many goroutines may call it at once, while add does not run.
func (s *spill) has(h sum) bool {
	if s.pages == 0 {
		return false
	}
	var page [pageBytes]byte
	if _, err := s.file.ReadAt(page[:], int64(s.pageOf(h)*pageBytes)); err != nil {
		return false
	}
	for at := 0; at < pageBytes; at += sumBytes {
		if readSum(page[at:]) == h {
			return true
		}
	}
	return false
}

// add writes the sums of some slots, whose order it changes.
func (s *spill) add(slots []slot[struct{}]) {
	if len(slots) == 0 || s.failed || s.used >= pagesMax*pageLoad {
		return
	}
	err := s.makeRoom(uint64(len(slots)))
	if err == nil {
		err = s.write(slots)
	}
	if err == nil {
		return
	}
	if s.onFail != nil {
		s.onFail(err)
	}
	_ = s.file.Close() // The store may need its room.
	*s = spill{failed: true}
}

// makeRoom doubles the file until so many more sums fit. The new half is a copy of the old, where each sum belongs in one of the two.
func (s *spill) makeRoom(more uint64) (err error) {
	if s.pages == 0 {
		if s.file, err = os.CreateTemp(s.dir, "weir-dedupe-"); err != nil {
			return err
		}
		s.pages = chunkPages
		err = errors.Join(os.Remove(s.file.Name()), s.file.Truncate(chunkPages*pageBytes))
	}
	for ; err == nil && s.pages < pagesMax && s.used+more > s.pages*pageLoad; s.pages *= 2 {
		size := int64(s.pages * pageBytes)
		_, err = io.CopyBuffer(io.NewOffsetWriter(s.file, size), io.NewSectionReader(s.file, 0, size), make([]byte, chunkPages*pageBytes))
	}
	return err
}

// write goes through the file once, a chunk at a time.
func (s *spill) write(slots []slot[struct{}]) error {
	chunkOf := func(at slot[struct{}]) uint64 { return s.pageOf(at.sum) / chunkPages }
	slices.SortFunc(slots, func(a, b slot[struct{}]) int { return cmp.Compare(chunkOf(a), chunkOf(b)) })
	chunk := make([]byte, chunkPages*pageBytes)
	for len(slots) > 0 {
		number := chunkOf(slots[0])
		offset := int64(number) * int64(len(chunk))
		if _, err := s.file.ReadAt(chunk, offset); err != nil {
			return err
		}
		for ; len(slots) > 0 && chunkOf(slots[0]) == number; slots = slots[1:] {
			h := slots[0].sum
			s.put(chunk[s.pageOf(h)%chunkPages*pageBytes:][:pageBytes], h)
		}
		if _, err := s.file.WriteAt(chunk, offset); err != nil {
			return err
		}
	}
	return nil
}

// put adds a sum to its page, unless that is full. It overwrites the stale copies that doubling has left there.
func (s *spill) put(page []byte, h sum) {
	for ; len(page) > 0; page = page[sumBytes:] {
		if there := readSum(page); there.lo == 0 || s.pageOf(there) != s.pageOf(h) {
			binary.NativeEndian.PutUint64(page, h.hi)
			binary.NativeEndian.PutUint64(page[8:], h.lo)
			s.used++
			return
		}
	}
}

func readSum(b []byte) sum {
	return sum{binary.NativeEndian.Uint64(b), binary.NativeEndian.Uint64(b[8:])}
}
