package tap

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
)

// point is a byte of a file's text, with the checksums of what is before it.
type point struct {
	offset int64
	sum    sum    // of the last windows, as a position has it
	all    uint32 // CRC-32C of all
}

func (p *point) add(table *crc32.Table, b []byte) {
	p.sum.add(table, b, p.offset)
	p.all = crc32.Update(p.all, table, b)
	p.offset += int64(len(b))
}

// prefix is the start of a file's text.
type prefix struct {
	end  point
	line point  // behind its last whole line, or row of CSV
	next []byte // up to two bytes that follow
}

// toEnd is a limit for readPrefix that no file reaches.
const toEnd = math.MaxInt64

// readPrefix reads the text of a file from first to limit, or to its end.
func (c Config) readPrefix(ctx context.Context, path string, first, limit int64) (prefix, error) {
	p := prefix{end: point{offset: first}, line: point{offset: first}}
	f, err := os.Open(path)
	if err != nil {
		return p, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // it is only read
	var text io.Reader = io.NewSectionReader(f, first, toEnd-first)
	if u := newUnpacker(f); u != nil && !c.Files {
		defer func() { u.free() }()
		text = u
	}
	table, buf, quoted := castagnoli(), make([]byte, min(readMin, max(limit-first, 0))), false
	for err == nil && p.end.offset < limit {
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		var n int
		n, err = text.Read(buf[:min(int64(len(buf)), limit-p.end.offset)])
		lines := bytes.LastIndexByte(buf[:n], '\n') + 1
		if c.CSV {
			lines, quoted = wholeRows(buf[:n], quoted)
		}
		if p.end.add(table, buf[:lines]); lines > 0 {
			p.line = p.end
		}
		p.end.add(table, buf[lines:n])
	}
	if err == nil {
		p.next, err = io.ReadAll(io.LimitReader(text, 2))
	}
	if err == io.EOF {
		err = nil
	}
	return p, err
}

// wholeRows returns how many bytes of text end with a row, and whether text ends within quotes. quoted says that it begins so.
func wholeRows(text []byte, quoted bool) (n int, _ bool) {
	at := 0
	for line := range bytes.Lines(text) {
		quoted = quoted != (bytes.Count(line, quote)%2 == 1)
		if at += len(line); !quoted && bytes.HasSuffix(line, newline) {
			n = at
		}
	}
	return n, quoted
}

// is reports whether the prefix is what an entry has.
func (p prefix) is(e entry) bool { return p.end.offset == e.size && p.end.all == e.sum }

// behind returns where the text begins that is new. If the last line had no newline and has one now, that is behind it. If the line
// has become longer, it is another line, and is read from its start.
func (p prefix) behind() point {
	at := p.end
	switch {
	case p.line == p.end || len(p.next) == 0:
	case p.next[0] == '\n':
		at.add(castagnoli(), newline)
	case string(p.next) == "\r\n":
		at.add(castagnoli(), p.next)
	default:
		return p.line
	}
	return at
}
