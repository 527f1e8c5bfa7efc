package read

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"weir/internal/connector/csv"
	"weir/internal/connector/text"
	"weir/stream"
)

// point is a byte of a file's text, with the checksums of what is before it.
type point struct {
	offset int64
	sum    sum    // of the last windows, as a position has it
	all    uint32 // CRC-32C of all

	ahead text.ConsumedAhead // of a log of events
}

func (p *point) add(b []byte) {
	p.sum.add(b, p.offset)
	p.all = crc32.Update(p.all, castagnoli(), b)
	p.offset += int64(len(b))
}

// prefix is the start of a file's text.
type prefix struct {
	end  point
	line point  // behind its last whole line, or row of CSV
	next []byte // up to two characters that follow
	ends int    // how many bytes of next are the end of a line

	damaged bool // a watched file cannot be decompressed any further
	split   bool // see splits
}

// toEnd is a limit for readPrefix that no file reaches.
const toEnd = math.MaxInt64

// readPrefix reads the text of a file from first to limit, or to its end.
func readPrefix(ctx context.Context, c text.Config, v *view, path string, first, limit int64) (prefix, error) {
	p := prefix{end: point{offset: first}, line: point{offset: first}}
	f, err := openIn(v, path)
	if err != nil {
		return p, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // it is only read
	var content io.Reader = io.NewSectionReader(f, first, toEnd-first)
	if v != nil {
		content = f // a range is a file of its own there, so first is 0
	}
	if u := unpackerOf(f, c); u != nil && !c.Files {
		defer func() { u.Free() }()
		content = u
		p.split = splits(c, u)
	}
	lines, rows := csv.PlainTextFormat(), false
	if c.CSV || text.DecodesLines(c) {
		if f := formAt(c, v, path); f != nil { // else the reader of the rows says what is wrong
			lines, rows = f, true
		}
	}
	buf := make([]byte, min(text.MinReadBytes, max(limit-first, 0)))
	var open []byte // of CSV or UTF-16: the text behind p.line
	for err == nil && p.end.offset < limit {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		var n int
		n, err = content.Read(buf[:min(int64(len(buf)), limit-p.end.offset)])
		whole := bytes.LastIndexByte(buf[:n], '\n') + 1
		if rows {
			open = append(open, buf[:n]...)
			size := lines.CompleteRowsLen(open, text.MaxRecordBytes(c))
			p.line.add(open[:size])
			open, whole = append(open[:0], open[size:]...), 0
		}
		p.end.add(buf[:whole])
		if whole > 0 {
			p.line = p.end
		}
		p.end.add(buf[whole:n])
	}
	if lines.EndsInCR(open) {
		p.line = p.end // no LF has to follow
	}
	if err == nil {
		p.next, p.ends, err = lines.ReadLineEnd(content)
	}
	p.damaged = c.Watch && stream.ExitCode(err) == 65
	if p.damaged && p.end.offset < limit {
		p.end = p.line // No reader takes a line that the damage cuts short.
	}
	if err == io.EOF || p.damaged {
		err = nil
	}
	return p, err
}

// is reports whether the prefix is what an entry has.
func (p prefix) is(e entry) bool { return p.end.offset == e.size && p.end.all == e.sum }

// behind returns where the text begins that is new. If the last line had no newline and has one now, that is behind it. If the line
// has become longer, it is another line, and is read from its start.
func (p prefix) behind() point {
	at := p.end
	switch {
	case p.line == p.end || len(p.next) == 0:
	case p.ends > 0:
		at.add(p.next[:p.ends])
	default:
		return p.line
	}
	return at
}

// formAt returns the form of a file of CSV or UTF-16, or nil.
func formAt(c text.Config, v *view, path string) *csv.FileFormat {
	in, err := openAny(v, path)
	if err != nil {
		return nil
	}
	defer in.Close()
	return text.DetectRowFormat(c, in)
}
