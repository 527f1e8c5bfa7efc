package read

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

// Limits on how a file is split into ranges.
const (
	maxRanges     = 64
	minRangeBytes = 64 << 20 // large enough to justify a partition and its claim
)

// rangesTap lets several nodes read one large file in parallel. All nodes of the role must see the file.
//
// The file is split into byte ranges, each of which is a partition. A line belongs to the range in which it starts. The
// bounds follow from the file's size when the partitions are first requested, and are stored in the partition names.
// The last range is open-ended, so the file should be complete: anything appended later is read by one node alone.
type rangesTap struct {
	text.PartitionScope // tells weir whether all nodes see the file, and whether it can be read again
	cfg                 text.Config
	path                string
	rangeBytes          int64 // minimum size of a range
	inputStats                // counts whether the file was new, resumed or replaced, for status reports

	// ratios tracks how much text each range of a Parquet file yields per stored byte. Positions count text, so the ratio is
	// needed to report the tap's lag in stored bytes. Other formats do not use it.
	ratios inputfile.CompressionRatios
}

// splitIntoRanges divides a file of size bytes into at most maxRanges ranges of at least rangeBytes.
func splitIntoRanges(size, rangeBytes int64) []filelist.ByteRange {
	for size/rangeBytes > maxRanges {
		rangeBytes *= 2
	}
	var ranges []filelist.ByteRange
	for start := int64(0); start == 0 || start+rangeBytes <= size; start += rangeBytes {
		ranges = append(ranges, filelist.ByteRange{Start: start, End: start + rangeBytes})
	}
	ranges[len(ranges)-1].End = -1
	return ranges
}

// partitionName returns the name of the partition for r, such as path[0-1024). A range that covers the entire file is
// named by the path alone.
func (t *rangesTap) partitionName(r filelist.ByteRange) string {
	if r == (filelist.ByteRange{Start: 0, End: -1}) {
		return glob.EscapeInvalidUTF8(t.path)
	}
	end := ""
	if r.End >= 0 {
		end = strconv.FormatInt(r.End, 10)
	}
	return fmt.Sprintf("%s[%d-%s)", glob.EscapeInvalidUTF8(t.path), r.Start, end)
}

// parsePartition is the inverse of partitionName. It reports false for a partition of another tap.
func (t *rangesTap) parsePartition(partition string) (r filelist.ByteRange, ok bool) {
	rest, ok := strings.CutPrefix(partition, glob.EscapeInvalidUTF8(t.path))
	if rest == "" {
		return filelist.ByteRange{Start: 0, End: -1}, ok
	}
	start, end, _ := strings.Cut(strings.TrimPrefix(rest, "["), "-")
	r.Start, _ = strconv.ParseInt(start, 10, 64)
	r.End = -1
	if end != ")" {
		r.End, _ = strconv.ParseInt(strings.TrimSuffix(end, ")"), 10, 64)
	}
	return r, ok && r.Start >= 0 && t.partitionName(r) == partition
}

func (t *rangesTap) Partitions(context.Context) ([]string, error) {
	info, err := os.Stat(t.path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case !info.Mode().IsRegular():
		return nil, &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file: nodes cannot share it", t.path)}
	}
	var names []string
	for _, r := range splitIntoRanges(info.Size(), t.rangeBytes) {
		names = append(names, t.partitionName(r))
	}
	return names, nil
}

// Keep implements stream.PartitionKeeper. It receives the partitions that the cluster has already stored, and returns
// those that are ranges of this file. They are used instead of the result of Partitions, so that the ranges stay the
// same when the file's size changes.
func (t *rangesTap) Keep(known []string) []string {
	return slices.DeleteFunc(slices.Clone(known), func(name string) bool {
		_, isOwnRange := t.parsePartition(name)
		return !isOwnRange
	})
}

func (t *rangesTap) Open(_ context.Context, partition string, position stream.Position) (stream.Reader, error) {
	// The records are blocks. Each block's target size is a fraction of the input before it, so the first ones are small.
	framing := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	startPos, err := filepos.DecodeToResume(framing, position)
	if err != nil {
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	src, _, err := t.openSource(partition)
	if err != nil {
		return nil, err
	}
	src.pos = startPos
	framing = src.continueRule(framing)
	// Without a stored position, the range is read from its start, as a new generation.
	if err := src.seekToFirstUnread(len(position) == 0); err != nil {
		_ = src.Close()
		return nil, err
	}
	return text.NewReader(t.cfg, src, framing, startPos.PartitionOffset), nil
}

// rangeSource is the text.Source of one range.
type rangeSource struct {
	filelist.ByteRange
	cfg            text.Config           // for Parquet, selects the row groups of the range
	reportProgress func(textBytes int64) // tells the tap how much was read, for lag estimates
	file           *inputfile.File
	lineStart      int64 // offset of the first line of the range
	readOffset     int64 // offset in the file of the next byte that Read returns
	done           bool  // the last line of the range has been read

	pos        filepos.Position // the position just after the last record
	encodedPos []byte           // reused buffer for the encoded pos

	binaryValues *text.BinaryValues // nil unless the records have buffers

	hasHistory bool   // the tap keeps a read history, which needs posCRC
	posCRC     uint32 // CRC-32C of the text from lineStart to pos, if hasHistory
}

// continueRule returns the variant of rule with which the generation of s.pos has started, and prepares the file for it.
func (s *rangeSource) continueRule(rule text.FramingRule) text.FramingRule {
	if rule, _ = rule.FindByHash(s.pos.RuleHash); rule.Buffers != text.NoBuffers { // DecodeToResume has checked that there is one.
		s.binaryValues = s.file.CollectBinaryValues(rule.Buffers, s.pos.Offset)
	}
	return rule
}

// BinaryValues implements text.BinarySource.
func (s *rangeSource) BinaryValues() (*text.BinaryValues, int64) { return s.binaryValues, s.pos.Offset }

// seekToFirstUnread moves to where reading starts. In a new generation, that is the first line of the range. Otherwise
// it is pos, and seekToFirstUnread verifies by a checksum that the file still has the same text before pos.
func (s *rangeSource) seekToFirstUnread(isNewGeneration bool) (err error) {
	if s.file.IsDecoded() && !s.file.IsParquet() {
		return fmt.Errorf("%s has become a file that cannot be split, such as a compressed one, since its tap started: start the node again", s.file.Name())
	}
	start := s.lineStart
	if isNewGeneration {
		s.pos.Offset = start
		// The first position carries a checksum of the start of the text, which reveals a replaced file later.
		if _, err = s.file.Seek(start, io.SeekStart); err == nil {
			// Store a checksum of the first bytes of the range in the position. It reveals later if the file has been replaced.
			s.pos.Head = s.file.PeekHeadChecksum(start)
		}
	} else {
		err = s.file.SeekAndVerify(s.pos, start)
	}
	s.readOffset = s.pos.Offset
	s.done = s.End >= 0 && s.readOffset >= s.End
	return err
}

// findFirstLine returns the offset of the first line that starts in the range. If there is none, it returns an offset
// at or past the end of the range or the file.
func (s *rangeSource) findFirstLine() (int64, error) {
	if s.Start == 0 {
		return 0, nil
	}
	buf := make([]byte, text.MinReadBytes)
	for offset := s.Start - 1; s.End < 0 || offset < s.End; {
		n, err := s.file.ReadAt(buf, offset)
		if i := bytes.IndexByte(buf[:n], '\n'); i >= 0 {
			return offset + int64(i) + 1, nil
		}
		offset += int64(n)
		if err == io.EOF {
			return offset, nil
		}
		if err != nil {
			return 0, err
		}
	}
	return s.End, nil
}

// Read implements text.Source. It reads past the end of the range in order to complete the last line.
func (s *rangeSource) Read(_ context.Context, p []byte) (int, error) {
	if s.done {
		return 0, io.EOF
	}
	beforeLastByte := s.End < 0 || s.readOffset < s.End-1
	if beforeLastByte && s.End >= 0 {
		p = p[:min(int64(len(p)), s.End-1-s.readOffset)]
	}
	n, err := s.file.Read(p)
	if n > 0 && !beforeLastByte { // From the last byte of the range on, stop at the next newline.
		if i := bytes.IndexByte(p[:n], '\n'); i >= 0 {
			n, s.done = i+1, true
		}
	}
	s.readOffset += int64(n)
	s.reportProgress(s.readOffset)
	if n > 0 {
		return n, nil // The next read repeats any error or EOF.
	}
	return 0, err
}

// Consume implements text.Source. It advances pos past the bytes of one record, and returns the encoded position.
func (s *rangeSource) Consume(p []byte) stream.Position {
	s.pos.Advance(p)
	// For a Parquet file, also store the row group at which decoding would have to resume.
	s.pos.RowGroup = s.file.RowGroupFor(s.pos.Offset)
	if s.hasHistory {
		s.posCRC = crc32.Update(s.posCRC, filepos.CRCTable(), p)
		// The read history needs posCRC to be stored with the position, whose format has no field for it. The inode field is
		// free, because only the follower of a log file uses it. PassProgress defines how other values are packed into it.
		s.pos.Inode = filepos.PassProgress{FullCRC: s.posCRC}.Pack()
	}
	s.encodedPos = s.pos.Append(s.encodedPos[:0])
	return s.encodedPos
}

func (s *rangeSource) Location() (string, int64) { return s.file.Name(), s.pos.Offset }

func (s *rangeSource) Close() error {
	s.file.Close()
	return nil
}
