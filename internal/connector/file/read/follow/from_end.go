package follow

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/stream"
)

// OffsetAfterLastLine returns the offset just after the last complete line of an uncompressed file. The result also has the
// file's inode, birth time and checksums, by which a follower recognizes the file later, even after a log rotation.
func OffsetAfterLastLine(in *inputfile.File) FileOffset {
	offset := in.Size
	for last := -1; last < 0 && offset > 0; {
		from := max(0, offset-filepos.ChecksumPageBytes)
		last = bytes.LastIndexByte(in.ReadTextAt(from, offset-from), '\n')
		offset = from + int64(last) + 1
	}
	// AgeCutoff tells the follower which rotated files, such as app.log.1, precede this file and must not be read. They are
	// the ones that were last modified before that time.
	pos := filepos.Position{PartitionOffset: offset, Offset: offset, TrailingSum: in.ChecksumAt(offset),
		Inode: filelist.InodeOf(in.Info), AgeCutoff: in.Info.ModTime().UnixNano()}
	return FileOffset{Position: pos, birthTime: in.ID().BirthTime, prefixChecksum: checksumPrefix(in.ReadTextAt(0, prefixChecksumBytes))}
}

// EndOffset returns the offset after the last complete line of the file at path. It returns the zero value for a file
// that cannot be opened now, which is then read from its start once it can.
//
// A tap with `from: end` skips the text that exists at its first start. It stores these offsets in the cluster before
// it emits anything. A restart then resumes from them, instead of skipping to the new ends and losing the lines in
// between.
func EndOffset(path string) FileOffset {
	in, err := inputfile.OpenUncompressed(path)
	if err != nil {
		return FileOffset{}
	}
	defer in.Close()
	end := OffsetAfterLastLine(in)
	// When a follower resumes, it normally finds its file by the checksums of the text before the offset. It can then tell
	// which rotated files are older than that one. At offset 0 there is no such text, so record now which rotated files exist.
	// The field AgeCutoff is reused for that: instead of a time, it holds a summary of those files, packed into an integer.
	if end.Offset == 0 {
		end.AgeCutoff = int64(new(logrotate.DirCache).CurrentOlderFiles(path))
	}
	return end
}

// endOffsets returns the initial offsets of a tap with `from: end`, in which all existing text counts as read. An
// OffsetStore is the tap's stored map from paths to offsets. The tap follows either a single path or, if globLister is
// set, all files that match its patterns.
func (t JournaledTap) endOffsets() (OffsetStore, error) {
	if t.globLister == nil {
		offsets := NewOffsetStore(FormatFileAcked)
		offsets.Put(t.path, EndOffset(t.path))
		return offsets, nil
	}
	// Store the time of this first start. Rotated files that were written before it are not read.
	now := binary.AppendUvarint(nil, uint64(time.Now().UnixNano()))
	offsets := OffsetStore{format: FormatGlob, entries: map[string]string{keyTrackedSince: string(now)}}
	result, err := filelist.Expand(t.globLister.Patterns)
	files, _ := t.followableFiles(result) // The tap's reader reports the matches that cannot be followed.
	seen := make(map[filepos.FileID]bool)
	for _, f := range files[:min(len(files), maxFollowedFiles)] {
		if end := EndOffset(f.Path); end.Inode != 0 && !seen[end.id()] {
			seen[end.id()] = true
			offsets.Put(f.Path, end)
		}
	}
	return offsets, err
}

// skippedTextMarker marks the first position of a tap that follows one path and has skipped the file's existing text. It
// goes in the position's field for the file name, which such a tap does not otherwise use.
const skippedTextMarker = "end"

// openWithGap opens the file at the position end. The reader's first result is a gap, which is a position without a record:
// it returns end with stream.ErrGap. That gets end stored in the Raft log before any line is sent.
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
