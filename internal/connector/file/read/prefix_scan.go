package read

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"slices"

	"weir/internal/connector/csv"
	"weir/internal/connector/text"
	"weir/stream"
)

// prefixScan is the result of reading the start of a file again. Before a tap resumes a file that has changed, it scans
// the part that it has read earlier, to check that this text is still the same and to find where the new text starts.
type prefixScan struct {
	// end is where the scan stopped.
	end checksummedOffset
	// lastLineEnd is just after the last complete line or CSV row.
	lastLineEnd checksummedOffset
	// lookahead holds up to two characters that follow end. It is empty at the end of the file.
	lookahead []byte
	// lineEndBytes is the number of leading bytes of lookahead that form a line terminator.
	lineEndBytes int

	// damaged is set if the file cannot be decompressed any further, and the tap watches for new files (cfg.Watch). For
	// other taps, such damage is an error.
	damaged bool
	// splitsJSON is set if the file holds JSON that was converted to one document per line by default, that is, without the
	// key `json` in the tap's settings.
	splitsJSON bool
}

// noLimit makes scanPrefix read to the end of the file.
const noLimit = math.MaxInt64

// scanPrefix checksums the text of a file from offset start to offset limit, or to the end of a shorter file. objects
// presents the objects of a store such as S3 as files, and is nil for a local file.
func scanPrefix(ctx context.Context, cfg text.Config, objects *objectView, path string, start, limit int64) (prefixScan, error) {
	p := prefixScan{end: checksummedOffset{offset: start}, lastLineEnd: checksummedOffset{offset: start}}
	f, err := openUndecoded(objects, path)
	if err != nil {
		return p, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // The file is only read.
	var content io.Reader = io.NewSectionReader(f, start, noLimit-start)
	if objects != nil {
		content = f // start is always 0 here, because each byte range of an object is presented as a file of its own.
	}
	// cfg.Files makes each file one record of its stored bytes, so nothing is decoded then.
	if decoder := newDecoder(f, cfg); decoder != nil && !cfg.Files {
		defer func() { decoder.Free() }()
		content = decoder
		p.splitsJSON = splitsJSONImplicitly(cfg, decoder)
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
	var partialRow []byte // for CSV or UTF-16, the text after p.lastLineEnd
	for err == nil && p.end.offset < limit {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		var n int
		n, err = content.Read(buf[:min(int64(len(buf)), limit-p.end.offset)])
		completeBytes := bytes.LastIndexByte(buf[:n], '\n') + 1
		if needsRowParsing {
			partialRow = append(partialRow, buf[:n]...)
			size := rowFormat.CompleteRowsLen(partialRow, text.MaxRecordBytes(cfg))
			p.lastLineEnd.advance(partialRow[:size])
			partialRow, completeBytes = append(partialRow[:0], partialRow[size:]...), 0
		}
		p.end.advance(buf[:completeBytes])
		if completeBytes > 0 {
			p.lastLineEnd = p.end
		}
		p.end.advance(buf[completeBytes:n])
	}
	if rowFormat.EndsInCR(partialRow) {
		p.lastLineEnd = p.end // The CR ends the line, even if no LF follows.
	}
	if err == nil {
		p.lookahead, p.lineEndBytes, err = rowFormat.ReadLineEnd(content)
	}
	// Exit code 65 (EX_DATAERR) marks malformed input.
	p.damaged = cfg.Watch && stream.ExitCode(err) == 65
	if p.damaged && p.end.offset < limit {
		p.end = p.lastLineEnd // The tap never emits a line that the damage has truncated, so do not count it as scanned.
	}
	if err == io.EOF || p.damaged {
		err = nil
	}
	return p, err
}

// matches reports whether the scanned text is the text that e, the file's entry in the read history, records as read.
func (p prefixScan) matches(e Entry) bool {
	return p.end.offset == e.size && p.end.fullCRC == e.CRC
}

// resumeOffset returns where the new text starts. That is normally the end of the scan. If the last line lacked its
// newline and has gained just that, the newline is skipped. If the line has grown, it counts as a different line and is
// read again from its start.
func (p prefixScan) resumeOffset() checksummedOffset {
	offset := p.end
	switch {
	case p.lastLineEnd == p.end || len(p.lookahead) == 0:
	case p.lineEndBytes > 0:
		offset.advance(p.lookahead[:p.lineEndBytes])
	default:
		return p.lastLineEnd
	}
	return offset
}

// detectRowFormat returns how rows end in a CSV or UTF-16 file, or nil if the file cannot be read.
func detectRowFormat(cfg text.Config, objects *objectView, path string) *csv.FileFormat {
	in, err := openAnyEncoding(objects, path)
	if err != nil {
		return nil
	}
	defer in.Close()
	return text.DetectRowFormat(cfg, in)
}

// longestDepartedPrefix returns the longest candidate with whose text the file at path starts, and where that text
// ends. It returns zero values if there is none. It stops silently at an error, which the reader reports later.
func longestDepartedPrefix(ctx context.Context, cfg text.Config, path string, candidates departedList) (longest Departed, end checksummedOffset) {
	if len(candidates) == 0 {
		return longest, end
	}
	if _, err := statRegular(path); err != nil { // Opening a named pipe would block.
		return longest, end
	}
	in, err := Open(cfg, nil, path)
	if err != nil {
		return longest, end
	}
	defer in.Close()
	var scanned checksummedOffset
	buf := make([]byte, text.MinReadBytes)
	for _, departed := range slices.SortedStableFunc(slices.Values(candidates), func(a, b Departed) int { return cmp.Compare(a.size, b.size) }) {
		if !scanned.readUpTo(ctx, in, departed.size, buf) {
			return longest, end
		}
		if departed.matchesTextUpTo(scanned) {
			longest = departed
			end = scanned
		}
	}
	return longest, end
}
