package read

import (
	"context"
	"fmt"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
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
	history, err := readhistory.Decode(t.localHistory.Restore(partition, t.history))
	if err != nil {
		return stream.Lag{}, err
	}
	files, err := t.FilesForLag(partition)
	if err != nil {
		return stream.Lag{}, err
	}
	ackedPos, err := filepos.Decode(acked)
	if err == nil {
		ackedPos = t.withFileName(ackedPos)
	}
	readStatHashes := make(map[uint32]bool, len(history.Files))
	for _, e := range history.Files {
		readStatHashes[e.StatHash] = true
	}
	lag := stream.Lag{Unit: stream.LagBytes}
	for _, f := range filelist.InReadOrder(files, ackedPos.Name) {
		if !f.IsRegular {
			return stream.Lag{}, nil
		}
		// Total is the size of the entire input. A tap with the key "watch" keeps reading new files, and so has no total.
		if !t.Config.Watch {
			lag.Total += f.Size
		}
		remaining := f.Size
		switch entry, known := history.Files[f.PathHash]; {
		// The file has been read, in one of three ways. statHash is a hash of inode, size and mtime.
		//
		//   - The history has the file under this path, unchanged.
		//   - The history lacks the path, but has the file under another one, or may have lost its entry.
		//   - This generation, which reads files in the order of their names, has passed it. That excludes a file with a ctime
		//     after ageCutoff, which arrived too late for this generation and is left for the next.
		case entry.StatHash == f.StatHash, !known && (history.MayHaveLostEntry(f) || f.Inode != 0 && !t.Config.Files && readStatHashes[f.StatHash]),
			f.Name < ackedPos.Name && f.Ctime <= ackedPos.AgeCutoff:
			remaining = 0
		case f.Name == ackedPos.Name:
			remaining = t.compressionRatios.StoredBytesAfter(f, ackedPos.Offset)
		// The file has probably just grown, and only the new bytes remain. That does not apply to an object in a store such as
		// S3, to a tap that makes each file one record (cfg.Files), or to a compressed file.
		case known && f.Object == nil && !t.Config.Files && fileformat.Compression(f.Path) == "" && entry.Size <= f.Size:
			remaining -= entry.Size
		}
		if remaining > 0 {
			// Behind is the number of unacked bytes, and Files the number of files that they are in.
			lag.Behind, lag.Files = lag.Behind+remaining, lag.Files+1
		}
	}
	return lag, nil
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
	history, err := readhistory.Decode(t.history)
	if err != nil {
		return stream.Lag{}, err
	}
	f, _, err := filelist.Stat(t.path)
	if err != nil {
		return stream.Lag{}, err
	}
	offset, end := r.Start, f.Size
	// A negative end means that the range extends to the end of the file.
	if r.End >= 0 {
		end = min(end, r.End)
	}
	ackedPos, err := filepos.Decode(acked)
	switch entry, isParquet := history.Files[f.PathHash], inputfile.IsParquet(t.path); {
	case isParquet && entry.StatHash == f.StatHash: // an earlier generation has read the file, which is unchanged
		offset = end
	case isParquet:
		// Positions in a Parquet range count the bytes of its rows as text, so estimate the stored bytes as for a compressed file.
		offset = end - t.ratios.StoredBytesAfter(filelist.File{Path: partition, Size: end - r.Start}, ackedPos.Offset)
	case err == nil: // there is an acked position
		offset = ackedPos.Offset
	case entry.Size <= f.Size: // nothing is acked yet; skip what earlier generations have read, unless the file has shrunk
		offset = max(offset, entry.Size)
	}
	lag := stream.Lag{Unit: stream.LagBytes, Behind: max(end-offset, 0), Total: max(end-r.Start, 0)}
	if r.End < 0 && lag.Behind > 0 {
		lag.Files = 1
	}
	return lag, nil
}
