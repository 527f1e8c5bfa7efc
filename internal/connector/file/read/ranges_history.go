package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file lets a second run skip what has been read of a large file that is split into byte ranges. The tap of such a
// file is a rangesTap, and each range is one of its partitions.
//
// Each range has its own read history. That history has a single entry, which holds the offset that was reached and a
// checksum of the text from the first line of the range up to there.
//
// Every position holds TrailingSum, a checksum of the last few KiB before it. If its reader had a read history, it also
// holds FullCRC, the checksum of all text from the first line of the range. The position's method progress returns
// FullCRC.

// Input returns the statistics of a partition: how many files it has, and how many of them are new, resumed or replaced.
// Only the first range reports the file, so that it is counted once. Input implements stream.RereadTap.
func (t *rangesTap) Input(partition string) stream.Input {
	if r, ours := t.parsePartition(partition); !ours || r.Start > 0 {
		return stream.Input{}
	}
	return t.updateCounts(partition, func(in *stream.Input) { in.Files = 1 })
}

// Unread reports whether the file is new or has changed since it was read. It implements stream.RereadTap.
func (t *rangesTap) Unread(_ context.Context, _ string, encodedHistory []byte) (bool, error) {
	history, err := readhistory.Decode(encodedHistory)
	f, _, statErr := filelist.Stat(t.path)
	return statErr == nil && !history.Covers(f.Fingerprint), err
}

// ReadHistory returns the read history of a range that was read up to position. It implements stream.RereadTap.
func (t *rangesTap) ReadHistory(ctx context.Context, partition string, encodedHistory []byte, position stream.Position) ([]byte, error) {
	readUpTo, err := filepos.Decode(position)
	if err != nil {
		return encodedHistory, nil // Nothing is acked, or the position is unusable.
	}
	src, f, err := t.openSource(partition)
	if errors.Is(err, fs.ErrNotExist) {
		return encodedHistory, nil
	} else if err != nil {
		return nil, err
	}
	defer src.Close()
	e, err := entryUpTo(ctx, src.cfg, f, src.lineStart, readUpTo)
	// An entry counts as completely read only if it has the file's statHash, a hash of its inode, size and mtime. entryUpTo
	// sets statHash only at the end of the file, so set it here for a range that ends earlier. That requires that entryUpTo
	// has just verified the text: it does so only for a position without FullCRC, and sets e.crc on success.
	if src.End >= 0 && e.Size >= src.End && e.CRC != 0 && !readUpTo.PassProgress().HasFullCRC() {
		e.StatHash = f.StatHash // The range is complete, since any further text belongs to the next one.
	}
	return updateRangeHistory(encodedHistory, e), err
}

// updateRangeHistory returns the encoded history with e as its only entry. If the previous entry has another checksum,
// it moves to the history's departed list, which records what was read of files that are no longer at their paths. Such
// a file may have been rotated, and may reappear under another name.
func updateRangeHistory(encodedHistory []byte, e filepos.Entry) []byte {
	history, _ := readhistory.Decode(encodedHistory) // Opening the range reports any error.
	if prev, known := history.Files[e.PathHash]; known && prev.CRC != e.CRC {
		history.Departed = history.Departed.WithFiles(filepos.MaxDeparted, prev.AsDeparted())
	}
	return readhistory.History{Files: map[uint64]filepos.Entry{e.PathHash: e}, Departed: history.Departed}.Encode()
}

// openSource opens the file, and finds the first line of the partition's range. src reads the text of the range, and f
// holds the file's metadata.
func (t *rangesTap) openSource(partition string) (src *rangeSource, f filelist.File, err error) {
	r, ok := t.parsePartition(partition)
	if !ok {
		return nil, f, fmt.Errorf("open tap %s: it has no partition %s", t.path, partition)
	}
	f, _, _ = filelist.Stat(t.path)                     // Open reports any error.
	f.RotationIdentity = filelist.RotationIdentityOf(f) // recognizes the file after a rotation has renamed it
	src = &rangeSource{ByteRange: r, cfg: text.WithRowGroupRange(t.cfg, r.Start, r.End)}
	// Report how much text has been read. The tap compares that with the bytes on disk to estimate the lag of a Parquet file.
	src.reportProgress = func(textBytes int64) { t.ratios.Record(partition, src.file, textBytes) }
	src.file, err = inputfile.Open(src.cfg, nil, t.path)
	if err != nil {
		return nil, f, err
	}
	if src.file.IsParquet() {
		src.End = -1 // no end offset is needed, because the Parquet reader yields only the rows of this range
		return src, f, nil
	}
	src.lineStart, err = src.findFirstLine()
	if err != nil {
		_ = src.Close()
		return nil, f, fmt.Errorf("read the input: %w", err)
	}
	return src, f, nil
}

// SkipHistory returns a tap that skips what the read history covers. It implements stream.RereadTap.
func (t *rangesTap) SkipHistory(history []byte) stream.Tap {
	return incrementalRangesTap{rangesTap: t, history: history}
}

// incrementalRangesTap is a rangesTap that skips what its read history covers.
type incrementalRangesTap struct {
	*rangesTap
	history []byte // encoded History
	// ruleHash is that of the generation that Again reads from its start, or 0.
	ruleHash uint32
}

func (t incrementalRangesTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	r, err := t.openReader(ctx, partition, position)
	if err != nil {
		return nil, err
	}
	t.updateCounts(partition, r.addToCounts)
	return r, nil
}

// Again reopens the range at its start, so that its records can be read again. first is the position after the first
// record, as it was read earlier. To check that the file has not been replaced since, Again briefly opens a second
// reader at that position, which does not count the file in the statistics. Again implements stream.Comparer.
func (t incrementalRangesTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	firstPos, _ := filepos.Decode(first) // The second reader reports the error.
	t.ruleHash = firstPos.RuleHash
	r, err := t.Open(ctx, partition, nil) // Open before checking, to catch a replacement between the two.
	if err != nil {
		return nil, err
	}
	check, err := t.openReader(ctx, partition, first)
	if err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, check.Close()
}

// openReader opens a range without counting its file in the tap's stats.
func (t incrementalRangesTap) openReader(ctx context.Context, partition string, position stream.Position) (*rangeReader, error) {
	history, err := readhistory.Decode(t.history)
	if err != nil {
		return nil, err
	}
	rule := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	from, err := filepos.DecodeToResume(rule, position)
	if err != nil {
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	src, f, err := t.openSource(partition)
	if err != nil {
		return nil, err
	}
	if len(position) == 0 {
		from.RuleHash = cmp.Or(t.ruleHash, from.RuleHash)
	}
	src.pos, src.hasHistory = from, true
	addToCounts, err := t.skipOrVerify(ctx, src, f, history, len(position) == 0)
	if err == nil {
		rule = src.continueRule(rule)
		// Seek to the position or, if nothing has been read yet, to the first line of the range.
		nothingRead := src.pos.Offset == 0
		err = src.seekToFirstUnread(nothingRead)
	}
	if err != nil {
		_ = src.Close()
		return nil, err
	}
	// Store the file's ctime in each position, so that a later reader can tell whether the file has changed. Other taps use
	// this field, ageCutoff, to separate old files from new ones.
	src.pos.AgeCutoff = f.Ctime
	return &rangeReader{text.NewReader(t.cfg, src, rule, from.PartitionOffset), src, f, t.history, addToCounts}, nil
}

// skipOrVerify prepares src for reading. In a new generation, it skips the text that history covers. When resuming, it
// verifies all text before the position if the file has changed. It returns a function that counts the file as new,
// resumed or replaced.
func (t incrementalRangesTap) skipOrVerify(ctx context.Context, src *rangeSource, f filelist.File,
	history readhistory.History, isNewGeneration bool) (func(*stream.Input), error) {
	resumed := func(in *stream.Input) { in.Resumed++ }
	if progress := src.pos.PassProgress(); !isNewGeneration {
		src.posCRC = progress.FullCRC // src continues this checksum as it reads
		// The position has a checksum, and the file has not changed since, so there is nothing to verify. In a range's position,
		// ageCutoff holds the ctime that the file had when it was opened.
		if progress.HasFullCRC() && f.Ctime <= src.pos.AgeCutoff {
			return resumed, nil
		}
		// Reread the range up to the position, and check that its text is the same.
		prefix, err := inputfile.ScanPrefix(ctx, src.cfg, nil, t.path, src.lineStart, src.pos.Offset)
		src.posCRC = prefix.End.FullCRC
		if err == nil && (prefix.ResumeOffset().Offset != src.pos.Offset || progress.HasFullCRC() && progress.FullCRC != src.posCRC) {
			err = src.file.ReplacedError(src.pos)
		}
		return resumed, err
	}
	e, known := history.Files[f.PathHash]
	if !known {
		return func(in *stream.Input) { in.New++ }, nil
	}
	prefix, err := inputfile.ScanPrefix(ctx, src.cfg, nil, t.path, src.lineStart, e.Size)
	if err != nil || !prefix.Matches(e) {
		text.Logger(t.cfg).Warn("a file's content has changed since it was read: reading it from the beginning", "file", t.path, "from", src.Start)
		return func(in *stream.Input) { in.Replaced++ }, err
	}
	inputfile.WarnIfContinued(src.cfg, nil, t.path, e.Size, prefix.ResumeOffset().Offset) // warns if appended text continues the last line that was read
	if resume := prefix.ResumeOffset(); resume.Offset > src.lineStart {
		src.pos.Offset = resume.Offset
		src.pos.TrailingSum = resume.TrailingSum
		src.posCRC = resume.FullCRC
	}
	// If the file ends where the earlier read ended, there is no new text, and the file is not counted.
	if len(prefix.Lookahead) == 0 {
		return func(*stream.Input) {}, nil
	}
	return resumed, nil
}

// rangeReader is the reader of an incrementalRangesTap.
type rangeReader struct {
	stream.Reader
	src            *rangeSource
	file           filelist.File
	initialHistory []byte              // the encoded history that the generation started with
	addToCounts    func(*stream.Input) // see skipOrVerify
}

// CountedFiles implements connector.FileCounter. Only the first range counts the file.
func (r rangeReader) CountedFiles(stream.Position) (in stream.Input) {
	if r.src.Start == 0 {
		r.addToCounts(&in)
	}
	return in
}

// ReadHistory returns the read history, which changes only once the range is done. It implements stream.HistoryReader.
func (r rangeReader) ReadHistory(_ context.Context, _ stream.Position, done bool) ([]byte, error) {
	if !done {
		return r.initialHistory, nil
	}
	return updateRangeHistory(r.initialHistory, r.file.NewEntry(r.src.pos.Offset, r.src.posCRC)), nil
}
