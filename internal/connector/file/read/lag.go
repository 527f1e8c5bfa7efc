package read

import (
	"context"
	"fmt"
	"sync"

	"weir/internal/connector/text"
	"weir/stream"
)

// This file measures the lag of the taps that read each file once: how much of their input is not acked yet. The unit
// is stored bytes, that is, bytes on disk before any decompression. The lag is computed from the tap's listing of its
// files, the read history (what earlier generations have read) and the acked position, so no file has to be read.

// Lag implements stream.LagTap for a tap that reads each of its files from start to end.
func (t *filesTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	// An incrementalTap is a filesTap that skips what its read history covers. With an empty history, it skips nothing.
	return incrementalTap{filesTap: t}.Lag(ctx, partition, acked)
}

// Lag implements stream.LagTap. A named pipe or a device has no size, so a partition with one reports no lag.
func (t incrementalTap) Lag(_ context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	// The Raft log may hold only a prefix of a long history. restore returns this node's complete copy, if it has one.
	history, err := decodeHistory(t.localHistory.restore(partition, t.history))
	if err != nil {
		return stream.Lag{}, err
	}
	files, err := t.filesForLag(partition)
	if err != nil {
		return stream.Lag{}, err
	}
	ackedPos, err := decodePosition(acked)
	if err == nil {
		ackedPos = t.withFileName(ackedPos)
	}
	readStatHashes := make(map[uint32]bool, len(history.files))
	for _, e := range history.files {
		readStatHashes[e.statHash] = true
	}
	lag := stream.Lag{Unit: stream.LagBytes}
	for _, f := range inReadOrder(files, ackedPos.name) {
		if !f.isRegular {
			return stream.Lag{}, nil
		}
		// Total is the size of the entire input. A tap with the key "watch" keeps reading new files, and so has no total.
		if !t.cfg.Watch {
			lag.Total += f.size
		}
		remaining := f.size
		switch entry, known := history.files[f.pathHash]; {
		// The file has been read, in one of three ways. statHash is a hash of inode, size and mtime.
		//
		//   - The history has the file under this path, unchanged.
		//   - The history lacks the path, but has the file under another one, or may have lost its entry.
		//   - This generation, which reads files in the order of their names, has passed it. That excludes a file with a ctime
		//     after ageCutoff, which arrived too late for this generation and is left for the next.
		case entry.statHash == f.statHash, !known && (history.mayHaveLostEntry(f) || f.inode != 0 && !t.cfg.Files && readStatHashes[f.statHash]),
			f.name < ackedPos.name && f.ctime <= ackedPos.ageCutoff:
			remaining = 0
		case f.name == ackedPos.name:
			remaining = t.compressionRatios.storedBytesAfter(f, ackedPos.offset)
		// The file has probably just grown, and only the new bytes remain. That does not apply to an object in a store such as
		// S3, to a tap that makes each file one record (cfg.Files), or to a compressed file.
		case known && f.object == nil && !t.cfg.Files && text.CompressionByName(f.path) == "" && entry.size <= f.size:
			remaining -= entry.size
		}
		if remaining > 0 {
			// Behind is the number of unacked bytes, and Files the number of files that they are in.
			lag.Behind, lag.Files = lag.Behind+remaining, lag.Files+1
		}
	}
	return lag, nil
}

// filesForLag returns the files of a partition. A tap with glob patterns but without the key "watch" reads only the
// files that it has already listed, so its last listing is reused.
func (t *filesTap) filesForLag(partition string) (_ []listedFile, err error) {
	// A listing has a bucket of files for each partition. A hash of a file's path selects its bucket.
	bucket, isOwnPartition := t.bucketOfPartition(partition)
	if !isOwnPartition {
		return nil, fmt.Errorf("tap %s has no partition %s", t.partition, partition)
	}
	t.listings.mu.Lock()
	l := t.listings.last
	t.listings.mu.Unlock()
	if l == nil || t.patterns == nil || t.cfg.Watch {
		// The argument false accepts a recent cached listing.
		if l, err = t.currentListing(false); err != nil {
			return nil, err
		}
	}
	if t.patterns == nil && l.noMatchErr != nil {
		return nil, l.noMatchErr
	}
	return l.buckets[bucket], nil
}

// mayHaveLostEntry reports whether f, which has no entry in the history, may nevertheless have been read. The Raft log
// truncates a long history, and only the newest ctime of the entries that were cut off is known. f may be one of those
// if it is no newer than that, and is older than every file that is known to be unread.
func (h readHistory) mayHaveLostEntry(f listedFile) bool {
	return h.lostEntries != nil && f.ctime <= h.lostEntries.maxCtime && (h.oldestUnreadCtime == 0 || f.ctime < h.oldestUnreadCtime)
}

// maxTrackedRatios is the number of files for which a tap keeps a compression ratio. A compressed file without one
// counts as lag in full until all of it is acked.
const maxTrackedRatios = 1024

// compressionRatios tracks how much text the most recently read compressed files have yielded from how many stored
// bytes. Positions count text, so the ratio is needed to express lag in stored bytes.
type compressionRatios struct {
	mu    sync.Mutex
	files map[string]compressionRatio // by path; protected by mu
}

type compressionRatio struct{ textBytes, storedBytes int64 }

// record stores that textBytes of text have been read from a file. It ignores a file that is not compressed.
func (c *compressionRatios) record(path string, in *inputFile, textBytes int64) {
	if in.decoder == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.files[path]; c.files == nil || !known && len(c.files) == maxTrackedRatios {
		c.files = make(map[string]compressionRatio)
	}
	// peeked is text that has been decompressed, but not yet returned to the caller.
	r := compressionRatio{textBytes + int64(len(in.peeked)), in.decoder.CompressedOffset()}
	if rows := in.parquetReader(); rows != nil {
		r.storedBytes = rows.BytesConsumed()
	}
	c.files[path] = r
}

// storedBytesAfter returns how many stored bytes of f come after an offset in its text. For a compressed file, that is
// an estimate.
func (c *compressionRatios) storedBytesAfter(f listedFile, offset int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, known := c.files[f.path]
	if !known && text.CompressionByName(f.path) == "" {
		return max(0, f.size-offset)
	}
	return f.size - int64(float64(r.storedBytes)*(float64(min(offset, r.textBytes))/float64(max(r.textBytes, 1))))
}

// Lag implements stream.LagTap for a tap that splits one large file into byte ranges, each of which is a partition.
func (t *rangesTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	return incrementalRangesTap{rangesTap: t}.Lag(ctx, partition, acked)
}

// Lag implements stream.LagTap for a rangesTap that skips what its read history covers. Only the last range counts the
// file in stream.Lag.Files, so that it is counted once.
func (t incrementalRangesTap) Lag(_ context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	r, isOwnPartition := t.parsePartition(partition)
	if !isOwnPartition {
		return stream.Lag{}, fmt.Errorf("tap %s has no partition %s", t.path, partition)
	}
	history, err := decodeHistory(t.history)
	if err != nil {
		return stream.Lag{}, err
	}
	f, _, err := statFile(t.path)
	if err != nil {
		return stream.Lag{}, err
	}
	offset, end := r.start, f.size
	// A negative end means that the range extends to the end of the file.
	if r.end >= 0 {
		end = min(end, r.end)
	}
	ackedPos, err := decodePosition(acked)
	switch entry, isParquet := history.files[f.pathHash], IsParquet(t.path); {
	case isParquet && entry.statHash == f.statHash: // an earlier generation has read the file, which is unchanged
		offset = end
	case isParquet:
		// Positions in a Parquet range count the bytes of its rows as text, so estimate the stored bytes as for a compressed file.
		offset = end - t.ratios.storedBytesAfter(listedFile{path: partition, size: end - r.start}, ackedPos.offset)
	case err == nil: // there is an acked position
		offset = ackedPos.offset
	case entry.size <= f.size: // nothing is acked yet; skip what earlier generations have read, unless the file has shrunk
		offset = max(offset, entry.size)
	}
	lag := stream.Lag{Unit: stream.LagBytes, Behind: max(end-offset, 0), Total: max(end-r.start, 0)}
	if r.end < 0 && lag.Behind > 0 {
		lag.Files = 1
	}
	return lag, nil
}
