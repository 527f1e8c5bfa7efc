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
	// pagesPerChunk is the number of adjacent pages that are read and rewritten together, as one chunk. A new file has one
	// chunk.
	pagesPerChunk = 512
	// maxPages limits the file to 256 MiB, or 12.5 million hashes. A larger file would be too slow to update, because the
	// hashes of one call of add are spread over all chunks, so that the call rewrites the entire file.
	maxPages = 1 << 19
)

// diskHashCache is a hash set in an unlinked temporary file, for the key hashes that the dedupe step has evicted from
// memory. The file is an array of fixed-size pages, each of which is one hash bucket. A lookup is one small read that
// any goroutine can do, so old duplicates are found in parallel, and without querying the step's key-value store.
//
// The set is only a cache: any hash may be missing, and the first write error disables it. The garbage collector
// closes the file.
//
// Without the cache, a run over 1.7 million keys and then 700,000 repeats of them takes 1.3 times as long.
type diskHashCache struct {
	dir     string      // empty means os.TempDir
	onError func(error) // may be nil

	file      *os.File
	numPages  uint64 // a power of two, or 0 until the file is created
	numHashes uint64
	failed    bool
}

func (c *diskHashCache) pageOf(h keyHash) uint64 { return h.hi & (c.numPages - 1) }

// contains reports whether the file has h. It may be called concurrently, but not while add runs.
func (c *diskHashCache) contains(h keyHash) bool {
	if c.numPages == 0 {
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

// add stores the hashes of entries, which have been evicted from the in-memory hash table. It reorders entries.
func (c *diskHashCache) add(entries []hashSlot[struct{}]) {
	if len(entries) == 0 || c.failed || c.numHashes >= maxPages*maxAveragePageLoad {
		return
	}
	err := c.grow(uint64(len(entries)))
	if err == nil {
		err = c.write(entries)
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

// grow creates or doubles the file until it has capacity for numNew more hashes.
//
// Doubling copies the old contents into the new half, so every hash is then in two pages. pageOf selects one of the two,
// and the copy in the other is stale.
func (c *diskHashCache) grow(numNew uint64) (err error) {
	if c.numPages == 0 {
		if c.file, err = os.CreateTemp(c.dir, "weir-dedupe-"); err != nil {
			return err
		}
		c.numPages = pagesPerChunk
		err = errors.Join(os.Remove(c.file.Name()), c.file.Truncate(pagesPerChunk*pageBytes))
	}
	for ; err == nil && c.numPages < maxPages && c.numHashes+numNew > c.numPages*maxAveragePageLoad; c.numPages *= 2 {
		size := int64(c.numPages * pageBytes)
		_, err = io.CopyBuffer(io.NewOffsetWriter(c.file, size), io.NewSectionReader(c.file, 0, size), make([]byte, pagesPerChunk*pageBytes))
	}
	return err
}

// write inserts the hashes in a single pass over the file, one chunk at a time.
func (c *diskHashCache) write(entries []hashSlot[struct{}]) error {
	chunkOf := func(entry hashSlot[struct{}]) uint64 { return c.pageOf(entry.hash) / pagesPerChunk }
	slices.SortFunc(entries, func(a, b hashSlot[struct{}]) int { return cmp.Compare(chunkOf(a), chunkOf(b)) })
	chunk := make([]byte, pagesPerChunk*pageBytes)
	for len(entries) > 0 {
		chunkIndex := chunkOf(entries[0])
		offset := int64(chunkIndex) * int64(len(chunk))
		if _, err := c.file.ReadAt(chunk, offset); err != nil {
			return err
		}
		for ; len(entries) > 0 && chunkOf(entries[0]) == chunkIndex; entries = entries[1:] {
			h := entries[0].hash
			c.insertIntoPage(chunk[c.pageOf(h)%pagesPerChunk*pageBytes:][:pageBytes], h)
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
		// A keyHash consists of the halves hi and lo. lo always has its lowest bit set, so a zero marks a free entry. An entry
		// that belongs in another page is a stale copy.
		if existing := decodeHash(page); existing.lo == 0 || c.pageOf(existing) != c.pageOf(h) {
			binary.NativeEndian.PutUint64(page, h.hi)
			binary.NativeEndian.PutUint64(page[8:], h.lo)
			c.numHashes++
			return
		}
	}
}

func decodeHash(b []byte) keyHash {
	return keyHash{binary.NativeEndian.Uint64(b), binary.NativeEndian.Uint64(b[8:])}
}
