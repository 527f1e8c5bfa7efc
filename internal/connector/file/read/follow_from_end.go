package read

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/stream"
)

// lastLineEnd returns the offset just after the last complete line of an uncompressed file, with the checksums and
// the identity by which a follower recognizes the file later.
func (in *inputFile) lastLineEnd() fileOffset {
	offset := in.size
	for last := -1; last < 0 && offset > 0; {
		from := max(0, offset-checksumPageBytes)
		last = bytes.LastIndexByte(in.readTextAt(from, offset-from), '\n')
		offset = from + int64(last) + 1
	}
	// Rotated files that were last modified before ageCutoff count as older than this one, and are not read.
	pos := filePosition{partitionOffset: offset, offset: offset, trailingSum: in.checksumAt(offset),
		inode: inodeOf(in.info), ageCutoff: in.info.ModTime().UnixNano()}
	return fileOffset{filePosition: pos, birthTime: fileIDOf(in).birthTime, prefixChecksum: checksumPrefix(in.readTextAt(0, prefixChecksumBytes))}
}

// endOffset returns the offset after the last complete line of the file at path. It returns the zero value for a file
// that cannot be opened now, which is then read from its start once it can.
//
// A tap with `from: end` skips the text that exists at its first start. It stores these offsets in the cluster before
// it emits anything. A restart then resumes from them, instead of skipping to the new ends and losing the lines in
// between.
func endOffset(path string) fileOffset {
	in, err := openUncompressed(path)
	if err != nil {
		return fileOffset{}
	}
	defer in.Close()
	end := in.lastLineEnd()
	// A follower normally recognizes its file by the checksums of its text, and only then works out which rotated files are
	// older. A file without a complete line cannot be recognized that way, so record the existing rotated files now. In
	// that case ageCutoff holds a summary of those files instead of a time.
	if end.offset == 0 {
		end.ageCutoff = int64(new(logrotate.DirCache).CurrentOlderFiles(path))
	}
	return end
}

// endOffsets returns an offset store, the tap's stored map from paths to offsets, in which all existing text counts as
// read. The tap follows either a single path or, if globLister is set, all files that match its patterns.
func (t journaledFollowTap) endOffsets() (offsetStore, error) {
	if t.globLister == nil {
		end := endOffset(t.path)
		// formatFileAcked is the format for a single path whose text is acked up to the offset.
		return offsetStore{format: formatFileAcked, entries: map[string]string{keySingleFile: string(end.appendTo(nil))}}, nil
	}
	// Store the time of this first start. Rotated files that were written before it are not read.
	now := binary.AppendUvarint(nil, uint64(time.Now().UnixNano()))
	offsets := offsetStore{format: formatGlob, entries: map[string]string{keyTrackedSince: string(now)}}
	result, err := expandGlobs(t.globLister.patterns)
	files, _ := t.followableFiles(result) // The tap's reader reports the matches that cannot be followed.
	seen := make(map[fileID]bool)
	for _, f := range files[:min(len(files), maxFollowedFiles)] {
		if end := endOffset(f.path); end.inode != 0 && !seen[end.id()] {
			seen[end.id()] = true
			offsets.entries[f.path] = string(end.appendTo(nil))
		}
	}
	return offsets, err
}

// skippedTextMarker is stored instead of the file name in the first position of a tap that follows one path and has
// skipped the file's existing text.
const skippedTextMarker = "end"

// openWithGap opens the file at end, and returns a reader whose first result is a gap (a position without a record)
// that ends there. The Raft log stores that position before any line is sent.
func (t *followTap) openWithGap(ctx context.Context, partition string, end stream.Position) (stream.Reader, error) {
	r, err := t.Open(ctx, partition, end)
	if err != nil {
		return nil, err
	}
	return &initialGapReader{r, end}, nil
}

// initialGapReader returns one gap before the records of the reader that it wraps.
type initialGapReader struct {
	stream.Reader
	end stream.Position // position of the gap; nil once it has been returned
}

func (r *initialGapReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if end := r.end; end != nil {
		r.end = nil
		return stream.Out{}, end, stream.ErrGap
	}
	return r.Reader.Next(ctx)
}
