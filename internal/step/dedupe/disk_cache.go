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
	hashBytes = 16
	// hashesPerPage is the capacity of a page. A lookup reads one page.
	hashesPerPage = 32
	pageBytes     = hashesPerPage * hashBytes
	// maxAveragePageLoad is the average number of hashes per page at which the file is doubled. At that load, fewer
	// than 1% of hashes find their page full.
	maxAveragePageLoad = 24
	// pagesPerWrite is the number of adjacent pages, a chunk, that are rewritten with one write. It is also the size of a
	// new file.
	pagesPerWrite = 512
	// maxPages limits the file to 256 MiB, or 12.5 million hashes, because every call of add rewrites all of it.
	maxPages = 1 << 19
)

// diskHashCache is a hash set in an unlinked temporary file, for the key hashes that the dedupe step has evicted from
// memory. The file is an array of fixed-size pages, each of which is one hash bucket. A lookup is one small read that
// any goroutine can do, so old duplicates are found in parallel, and without querying the step's key-value store.
//
// The set is only a cache: any hash may be missing, and the first write error disables it. The garbage collector
// closes the file.
type diskHashCache struct {
	dir     string      // empty means os.TempDir
	onError func(error) // may be nil

	file   *os.File
	pages  uint64 // a power of two, or 0 until the file is created
	used   uint64 // the number of hashes stored
	failed bool
}

func (c *diskHashCache) pageOf(h keyHash) uint64 { return h.hi & (c.pages - 1) }

// contains reports whether the file has h. It may be called concurrently, but not while add runs.
func (c *diskHashCache) contains(h keyHash) bool {
	if c.pages == 0 {
		return false
	}
	var page [pageBytes]byte
	if _, err := c.file.ReadAt(page[:], int64(c.pageOf(h)*pageBytes)); err != nil {
		return false
	}
	for offset := 0; offset < pageBytes; offset += hashBytes {
		if decodeHash(page[offset:]) == h {
			return true
		}
	}
	return false
}

// add stores the hashes in slots, which are entries evicted from the in-memory hash table. It reorders slots.
func (c *diskHashCache) add(slots []hashSlot[struct{}]) {
	if len(slots) == 0 || c.failed || c.used >= maxPages*maxAveragePageLoad {
		return
	}
	err := c.grow(uint64(len(slots)))
	if err == nil {
		err = c.write(slots)
	}
	if err == nil {
		return
	}
	if c.onError != nil {
		c.onError(err)
	}
	_ = c.file.Close() // Free the disk space, which the store may need.
	*c = diskHashCache{failed: true}
}

// grow creates or doubles the file until it has capacity for additional more hashes. Doubling copies the old contents
// into the new half. Each hash then belongs in only one of its two pages, and the other copy is stale.
func (c *diskHashCache) grow(additional uint64) (err error) {
	if c.pages == 0 {
		if c.file, err = os.CreateTemp(c.dir, "weir-dedupe-"); err != nil {
			return err
		}
		c.pages = pagesPerWrite
		err = errors.Join(os.Remove(c.file.Name()), c.file.Truncate(pagesPerWrite*pageBytes))
	}
	for ; err == nil && c.pages < maxPages && c.used+additional > c.pages*maxAveragePageLoad; c.pages *= 2 {
		size := int64(c.pages * pageBytes)
		_, err = io.CopyBuffer(io.NewOffsetWriter(c.file, size), io.NewSectionReader(c.file, 0, size), make([]byte, pagesPerWrite*pageBytes))
	}
	return err
}

// write inserts the hashes in a single pass over the file, one chunk at a time.
func (c *diskHashCache) write(slots []hashSlot[struct{}]) error {
	chunkOf := func(entry hashSlot[struct{}]) uint64 { return c.pageOf(entry.hash) / pagesPerWrite }
	slices.SortFunc(slots, func(a, b hashSlot[struct{}]) int { return cmp.Compare(chunkOf(a), chunkOf(b)) })
	chunk := make([]byte, pagesPerWrite*pageBytes)
	for len(slots) > 0 {
		number := chunkOf(slots[0])
		offset := int64(number) * int64(len(chunk))
		if _, err := c.file.ReadAt(chunk, offset); err != nil {
			return err
		}
		for ; len(slots) > 0 && chunkOf(slots[0]) == number; slots = slots[1:] {
			h := slots[0].hash
			c.insertIntoPage(chunk[c.pageOf(h)%pagesPerWrite*pageBytes:][:pageBytes], h)
		}
		if _, err := c.file.WriteAt(chunk, offset); err != nil {
			return err
		}
	}
	return nil
}

// insertIntoPage adds h to its page, unless the page is full. It may overwrite a stale copy that grow left there.
func (c *diskHashCache) insertIntoPage(page []byte, h keyHash) {
	for ; len(page) > 0; page = page[hashBytes:] {
		// The lo half of a real hash is never zero, so zero marks a free entry.
		if existing := decodeHash(page); existing.lo == 0 || c.pageOf(existing) != c.pageOf(h) {
			binary.NativeEndian.PutUint64(page, h.hi)
			binary.NativeEndian.PutUint64(page[8:], h.lo)
			c.used++
			return
		}
	}
}

func decodeHash(b []byte) keyHash {
	return keyHash{binary.NativeEndian.Uint64(b), binary.NativeEndian.Uint64(b[8:])}
}
