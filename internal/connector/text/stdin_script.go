package text

// A Python script writes its items to stdin as a function writes its results: a line with bytes or arrays follows a section, and
// typed values have the marker of the pipe. Package docbuffer defines both. The Reader frames the lines as usual, and each record
// then gets the buffers to which it refers.

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

// ScriptInput is a standard input that the Python package writes.
type ScriptInput struct {
	*os.File
	Marker docbuffer.Marker
}

// scriptSource is a Source of the lines without their sections. A Read returns at most one line with buffers, and a Reader reads
// only while it has no complete line, so few buffers wait in memory.
type scriptSource struct {
	*stdinSource
	input    *bufio.Reader
	ctx      context.Context // of the Read in progress
	sections docbuffer.SectionReader
	seed     uint64           // differs for each section, so that no two lines share a buffer
	line     []byte           // what is left of the line after the last section
	waiting  []*docbuffer.Set // of the lines that are in no record yet
}

// scriptReader is the reader of a scriptSource.
type scriptReader struct {
	stream.Reader
	source *scriptSource
	typed  docbuffer.PipeReader
	seed   uint64
}

func newScriptReader(cfg Config, stdin *stdinSource, marker docbuffer.Marker) stream.Reader {
	s := &scriptSource{stdinSource: stdin, seed: rand.Uint64()}
	s.input = bufio.NewReaderSize((*rawScriptInput)(s), MaxReadBytes)
	return &scriptReader{NewLiveReader(cfg, s), s, docbuffer.PipeReader{Marker: marker, Spelling: docbuffer.AsPython}, s.seed}
}

func (r *scriptReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := r.Reader.Next(ctx)
	if r.typed.Marker.IsIn(out.Body) {
		out.Body, out.Buffers = r.typed.Read(out.Body, nil, nil, r.seed)
	}
	r.source.waiting = slices.DeleteFunc(r.source.waiting, func(s *docbuffer.Set) bool {
		used := s.UsedBy(out.Body)
		out.Buffers = docbuffer.Union(out.Buffers, used)
		return used != nil
	})
	return out, position, err
}

// rawScriptInput is the io.Reader below the buffer of a scriptSource.
type rawScriptInput scriptSource

func (r *rawScriptInput) Read(p []byte) (int, error) { return r.stdinSource.Read(r.ctx, p) }

func (s *scriptSource) Read(ctx context.Context, p []byte) (int, error) {
	if s.ctx = ctx; len(s.line) == 0 {
		if _, err := s.input.Peek(1); err != nil {
			return 0, err
		}
		buffered, _ := s.input.Peek(min(s.input.Buffered(), len(p)))
		if text, _, _ := bytes.Cut(buffered, []byte{docbuffer.SectionStart}); len(text) > 0 {
			return s.input.Discard(copy(p, text))
		}
		if err := s.readSection(); err != nil {
			return 0, fmt.Errorf("read the bytes and arrays of an item: %w", err)
		}
	}
	n := copy(p, s.line)
	s.line = s.line[n:]
	return n, nil
}

// readSection reads a section and the line that follows it.
func (s *scriptSource) readSection() error {
	table, err := s.readLine()
	if err != nil {
		return err
	}
	if err := s.sections.Read(table[:len(table)-1], s.input); err != nil {
		return err
	}
	body, err := s.readLine()
	if err != nil {
		return err
	}
	s.seed++
	line, buffers, err := s.sections.Decode(body, s.seed, nil)
	s.line, s.waiting = line, append(s.waiting, buffers.Retained())
	return err
}

// readLine returns the next line with its newline.
func (s *scriptSource) readLine() (line []byte, _ error) {
	for len(line) <= docbuffer.MaxRecordBytes-docbuffer.MaxBytes {
		fragment, err := s.input.ReadSlice('\n')
		if line = append(line, fragment...); err != bufio.ErrBufferFull {
			return line, err
		}
	}
	return nil, errors.New("its text is too long")
}
