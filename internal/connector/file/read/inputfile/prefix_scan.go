package inputfile

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"slices"

	"weir/internal/connector/csv"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

// prefixScan is the result of reading the start of a file again. Before a tap resumes a file that has changed, it scans
// the part that it has read earlier, to check that this text is still the same and to find where the new text starts.
type prefixScan struct {
	// End is where the scan stopped.
	End filepos.ChecksummedOffset
	// LastLineEnd is just after the last complete line or CSV row.
	LastLineEnd filepos.ChecksummedOffset
	// Lookahead holds up to two characters that follow end. It is empty at the end of the file.
	Lookahead []byte
	// lineEndBytes is the number of leading bytes of lookahead that form a line terminator.
	lineEndBytes int

	// Damaged is set if the file cannot be decompressed any further, and the tap watches for new files (cfg.Watch). For
	// other taps, such damage is an error.
	Damaged bool
	// formerConversions is what File.FormerConversions returns for the file.
	formerConversions []JSONConversion
}

// NoLimit makes ScanPrefix read to the end of the file.
const NoLimit = math.MaxInt64

// ScanPrefix checksums the text of a file from offset start to offset limit, or to the end of a shorter file. objects
// presents the objects of a store such as S3 as files, and is nil for a local file.
func ScanPrefix(ctx context.Context, cfg text.Config, objects *ObjectView, path string, start, limit int64) (prefixScan, error) {
	p := prefixScan{End: filepos.ChecksummedOffset{Offset: start}, LastLineEnd: filepos.ChecksummedOffset{Offset: start}}
	f, err := OpenUndecoded(objects, path)
	if err != nil {
		return p, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // The file is only read.
	var content io.Reader = io.NewSectionReader(f, start, NoLimit-start)
	if objects != nil {
		content = f // start is always 0 here, because each byte range of an object is presented as a file of its own.
	}
	// cfg.Files makes each file one record of its stored bytes, so nothing is decoded then.
	if decoder := newDecoder(f, cfg); decoder != nil && !cfg.Files {
		defer func() { decoder.Free() }()
		content = decoder
		p.formerConversions = formerConversions(cfg, f.Name(), decoder)
	}
	rowFormat, needsRowParsing := csv.PlainTextFormat(), false
	// In CSV, and in an encoding such as UTF-16, a newline byte does not necessarily end a row.
	if cfg.CSV || text.DecodesLines(cfg) {
		// A failed detection can be ignored here, because the tap reports the error when it reads the file's rows.
		if detected := detectRowFormat(cfg, objects, path); detected != nil {
			rowFormat, needsRowParsing = detected, true
		}
	}
	buf := make([]byte, min(text.MinReadBytes, max(limit-start, 0)))
	var partialRow []byte // for CSV or UTF-16, the text after p.LastLineEnd
	for err == nil && p.End.Offset < limit {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		var n int
		n, err = content.Read(buf[:min(int64(len(buf)), limit-p.End.Offset)])
		completeBytes := bytes.LastIndexByte(buf[:n], '\n') + 1
		if needsRowParsing {
			partialRow = append(partialRow, buf[:n]...)
			size := rowFormat.CompleteRowsLen(partialRow, text.MaxRecordBytes(cfg))
			p.LastLineEnd.Advance(partialRow[:size])
			partialRow, completeBytes = append(partialRow[:0], partialRow[size:]...), 0
		}
		p.End.Advance(buf[:completeBytes])
		if completeBytes > 0 {
			p.LastLineEnd = p.End
		}
		p.End.Advance(buf[completeBytes:n])
	}
	if rowFormat.EndsInCR(partialRow) {
		p.LastLineEnd = p.End // The CR ends the line, even if no LF follows.
	}
	if err == nil {
		p.Lookahead, p.lineEndBytes, err = rowFormat.ReadLineEnd(content)
	}
	// Exit code 65 (EX_DATAERR) marks malformed input.
	p.Damaged = cfg.Watch && stream.ExitCode(err) == 65
	if p.Damaged && p.End.Offset < limit {
		p.End = p.LastLineEnd // The tap never emits a line that the damage has truncated, so do not count it as scanned.
	}
	if err == io.EOF || p.Damaged {
		err = nil
	}
	return p, err
}

// Matches reports whether the scanned text is the text that e, the file's entry in the read history, records as read.
func (p prefixScan) Matches(e filepos.Entry) bool {
	return p.End.Offset == e.Size && p.End.FullCRC == e.CRC
}

// ResumeOffset returns where the new text starts. That is normally the end of the scan. If the last line lacked its
// newline and has gained just that, the newline is skipped. If the line has grown, it counts as a different line and is
// read again from its start.
func (p prefixScan) ResumeOffset() filepos.ChecksummedOffset {
	offset := p.End
	switch {
	case p.LastLineEnd == p.End || len(p.Lookahead) == 0:
	case p.lineEndBytes > 0:
		offset.Advance(p.Lookahead[:p.lineEndBytes])
	default:
		return p.LastLineEnd
	}
	return offset
}

// detectRowFormat returns how rows end in a CSV or UTF-16 file, or nil if the file cannot be read.
func detectRowFormat(cfg text.Config, objects *ObjectView, path string) *csv.FileFormat {
	in, err := OpenAnyEncoding(objects, path)
	if err != nil {
		return nil
	}
	defer in.Close()
	return text.DetectRowFormat(cfg, in)
}

// LongestDepartedPrefix returns the longest candidate with whose text the file at path starts, and where that text
// ends. It returns zero values if there is none. It stops silently at an error, which the reader reports later.
func LongestDepartedPrefix(ctx context.Context, cfg text.Config, path string, candidates filepos.DepartedList) (longest filepos.Departed, end filepos.ChecksummedOffset) {
	if len(candidates) == 0 {
		return longest, end
	}
	if _, err := filelist.StatRegular(path); err != nil { // Opening a named pipe would block.
		return longest, end
	}
	in, err := Open(cfg, nil, path)
	if err != nil {
		return longest, end
	}
	defer in.Close()
	var scanned filepos.ChecksummedOffset
	buf := make([]byte, text.MinReadBytes)
	for _, departed := range slices.SortedStableFunc(slices.Values(candidates), func(a, b filepos.Departed) int { return cmp.Compare(a.Size, b.Size) }) {
		if !scanned.ReadUpTo(ctx, in, departed.Size, buf) {
			return longest, end
		}
		if departed.MatchesTextUpTo(scanned) {
			longest = departed
			end = scanned
		}
	}
	return longest, end
}
