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
	"weir/internal/connector/text"
	"weir/stream"
)

// Limits of ranges.
const (
	rangesMax     = 64
	rangeBytesMin = 64 << 20 // large enough that a range is worth a claim
)

// rangesTap reads one file that all nodes of the role see, in ranges of bytes. Each range is a partition; a line
// belongs to the range in which it begins. The names of the ranges have their bounds, which follow from the file's
// size when it is first asked for. The last range has no end. So the file must be complete: what is added later is
// read by one node alone.
type rangesTap struct {
	text.PartitionScope
	cfg  text.Config
	path string
	each int64 // bytes of a range, at least
	tally

	unpacked unpacked // by partition, of Parquet
}

// span is a range of a file: the lines that begin at first or behind it, and before end.
type span struct{ first, end int64 } // bytes; end -1 = the file's

// spans divides a file of so many bytes into ranges of each or more.
func spans(size, each int64) []span {
	for size/each > rangesMax {
		each *= 2
	}
	var all []span
	for first := int64(0); first == 0 || first+each <= size; first += each {
		all = append(all, span{first, first + each})
	}
	all[len(all)-1].end = -1
	return all
}

// partition is the range's name.
func (t *rangesTap) partition(s span) string {
	if s == (span{0, -1}) {
		return glob.EscapeInvalidUTF8(t.path)
	}
	end := ""
	if s.end >= 0 {
		end = strconv.FormatInt(s.end, 10)
	}
	return fmt.Sprintf("%s[%d-%s)", glob.EscapeInvalidUTF8(t.path), s.first, end)
}

// span is the range of that name.
func (t *rangesTap) span(partition string) (s span, ok bool) {
	rest, ok := strings.CutPrefix(partition, glob.EscapeInvalidUTF8(t.path))
	if rest == "" {
		return span{0, -1}, ok
	}
	first, end, _ := strings.Cut(strings.TrimPrefix(rest, "["), "-")
	s.first, _ = strconv.ParseInt(first, 10, 64)
	s.end = -1
	if end != ")" {
		s.end, _ = strconv.ParseInt(strings.TrimSuffix(end, ")"), 10, 64)
	}
	return s, ok && s.first >= 0 && t.partition(s) == partition
}

func (t *rangesTap) Partitions(context.Context) ([]string, error) {
	info, err := os.Stat(t.path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case !info.Mode().IsRegular():
		return nil, &stream.ConfigError{Err: fmt.Errorf("%s is no regular file: nodes cannot share it", t.path)}
	}
	var names []string
	for _, s := range spans(info.Size(), t.each) {
		names = append(names, t.partition(s))
	}
	return names, nil
}

// Keep returns those of known partitions that stand, whatever the file's size is by now.
func (t *rangesTap) Keep(known []string) []string {
	return slices.DeleteFunc(slices.Clone(known), func(name string) bool {
		_, ours := t.span(name)
		return !ours
	})
}

func (t *rangesTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	from, err := resume(r, at)
	if err != nil {
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	src, _, err := t.source(partition)
	if err != nil {
		return nil, err
	}
	src.place = from
	if err := src.begin(len(at) == 0); err != nil {
		_ = src.Close()
		return nil, err
	}
	return text.NewReader(t.cfg, src, r, from.before), nil
}

// ranged is the source of a range.
type ranged struct {
	span
	cfg   text.Config      // selects the row groups of Parquet
	note  func(text int64) // tells the tap how much was read
	in    *input
	start int64 // of its first line
	had   int64 // where in the file reading is
	ended bool  // the line that begins last was read

	place place // after the last record
	mark  []byte

	passes bool   // there is a ledger
	all    uint32 // CRC-32C from start to place, if passes
}

// begin goes to the place, or to the range's first line.
func (s *ranged) begin(fresh bool) (err error) {
	if s.in.packed != nil && s.in.rows() == nil {
		return fmt.Errorf("%s has become a file that cannot be split, such as a compressed one, since its tap started: start the node again", s.in.Name())
	}
	start := s.start
	if fresh {
		s.place.offset = start
		if _, err = s.in.Seek(start, io.SeekStart); err == nil {
			s.place.head = s.in.begin(start)
		}
	} else {
		err = s.in.resume(s.place, start)
	}
	s.had = s.place.offset
	s.ended = s.end >= 0 && s.had >= s.end
	return err
}

// firstLine is where the first line of the range begins; behind it, where there is none.
func (s *ranged) firstLine() (int64, error) {
	if s.first == 0 {
		return 0, nil
	}
	buf := make([]byte, text.MinReadBytes)
	for at := s.first - 1; s.end < 0 || at < s.end; {
		n, err := s.in.ReadAt(buf, at)
		if i := bytes.IndexByte(buf[:n], '\n'); i >= 0 {
			return at + int64(i) + 1, nil
		}
		at += int64(n)
		if err == io.EOF {
			return at, nil
		}
		if err != nil {
			return 0, err
		}
	}
	return s.end, nil
}

func (s *ranged) Read(_ context.Context, p []byte) (int, error) {
	if s.ended {
		return 0, io.EOF
	}
	inside := s.end < 0 || s.had < s.end-1
	if inside && s.end >= 0 {
		p = p[:min(int64(len(p)), s.end-1-s.had)]
	}
	n, err := s.in.Read(p)
	if n > 0 && !inside { // from the last byte of the range on, to the end of its line
		if i := bytes.IndexByte(p[:n], '\n'); i >= 0 {
			n, s.ended = i+1, true
		}
	}
	s.had += int64(n)
	s.note(s.had)
	if n > 0 {
		return n, nil // the next read repeats an error or EOF
	}
	return 0, err
}

func (s *ranged) Consume(p []byte) stream.Position {
	s.place.add(p)
	s.place.group = s.in.groupOf(s.place.offset)
	if s.passes {
		s.all = crc32.Update(s.all, castagnoli(), p)
		s.place.inode = progress{all: s.all}.pack()
	}
	s.mark = s.place.append(s.mark[:0])
	return s.mark
}

func (s *ranged) Location() (string, int64) { return s.in.Name(), s.place.offset }

func (s *ranged) Close() error {
	s.in.Close()
	return nil
}
