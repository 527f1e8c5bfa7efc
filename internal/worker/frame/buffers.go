package frame

// The runner of a function exchanges bytes and arrays in sections, which package docbuffer defines. A section directly precedes the
// request or the response whose body refers to it.

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"weir/internal/base/gctune"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/function"
	"weir/internal/worker/proc"
	"weir/stream"
)

// maxCopiedBufferBytes is the size above which a buffer is written from its record's memory. A smaller one is cheaper to copy
// than to write separately.
const maxCopiedBufferBytes = 32 << 10

// requestBuffer collects the requests of one write.
type requestBuffer struct {
	bytes.Buffer
	inserts       []insertedData // in order
	insertedBytes int
}

// insertedData is data that belongs at an offset of a requestBuffer, and is not copied there.
type insertedData struct {
	offset int
	data   []byte
}

// insert appends data by reference. It must stay valid until the process has read it.
func (b *requestBuffer) insert(data []byte) {
	b.inserts, b.insertedBytes = append(b.inserts, insertedData{b.Len(), data}), b.insertedBytes+len(data)
}

// size returns the number of bytes, including those that are inserted.
func (b *requestBuffer) size() int { return b.Len() + b.insertedBytes }

// writeTo writes all but the first skip bytes, and empties the buffer.
func (b *requestBuffer) writeTo(w *proc.WatchedPipe, skip int) error {
	defer func() {
		clear(b.inserts)
		b.Reset()
		b.inserts, b.insertedBytes = b.inserts[:0], 0
	}()
	for _, insert := range b.inserts {
		if _, err := w.Write(b.Bytes()[skip:insert.offset]); err != nil {
			return err
		}
		if err := w.WriteUnchanging(insert.data); err != nil {
			return err
		}
		skip = insert.offset
	}
	if skip == b.Len() {
		return nil
	}
	_, err := w.Write(b.Bytes()[skip:])
	return err
}

// hasLargeBuffers reports whether the request for r may be written from the record's memory. Such a record must not be given back,
// which could free that memory during the write.
func hasLargeBuffers(r stream.Record) bool { return r.Buffers.Bytes() > maxCopiedBufferBytes }

// writeSection adds the section that a request for r needs, if any, and returns the record for that request, which has Buffers
// only with a section. The data stays valid, because no response can precede the request.
func (s *session) writeSection(r *stream.Record) *stream.Record {
	if r.Buffers == nil {
		return r
	}
	request := &s.request
	if *request = *r; r.Buffers.HasTypedValues() {
		s.typedRequest = function.PipeMarker.AppendForPipe(s.typedRequest[:0], r.Body, r.Buffers)
		request.Body = s.typedRequest
	}
	used := r.Buffers.UsedBy(request.Body)
	if request.Buffers = used; used == nil {
		return request
	}
	var line []byte
	line, request.Body = s.sections.Encode(request.Body, used)
	s.requestBuf.Write(line)
	for b := range used.All() {
		if len(b.Data) > maxCopiedBufferBytes {
			s.requestBuf.insert(b.Data)
		} else {
			s.requestBuf.Write(b.Data)
		}
	}
	return request
}

// readSection reads the data of the section whose first line the reader has.
func (s *session) readSection(output *bufio.Reader) error {
	gctune.ExpectArrays()
	err := s.reader.sections.Read(s.reader.line, output)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // The process has exited, which the next read finds too.
		return nil
	}
	return err
}

// withTypedValues gives the typed values in a runner's response to r the form that they have in a record.
func (s *session) withTypedValues(text []byte, buffers *docbuffer.Set, r *stream.Record) ([]byte, *docbuffer.Set) {
	if s.cfg.Runner == nil || !function.PipeMarker.IsIn(text) {
		return text, buffers
	}
	typed, columns := &s.reader.typed, s.cfg.Runner.Columns()
	typed.Marker, typed.Spelling, typed.DropsTypes = function.PipeMarker, columns.Spelling, columns.DropsTypes
	text, added := typed.Read(text, r.Body, r.Buffers, r.ID.Gen)
	return text, docbuffer.Union(buffers, added)
}

// attachSection gives a response the buffers of the section that has preceded it, if there was one. Their IDs are seeded with the
// record's generation, a random number that stays the same on every attempt and in every branch.
func (s *session) attachSection(resp *response, r *stream.Record) (err error) {
	if !s.reader.sections.IsPending() {
		return nil
	}
	if resp.text == nil {
		return errors.New("it follows a section, and has no body")
	}
	s.reader.sections.Spelling = s.cfg.Runner.Columns().Spelling
	resp.text, resp.buffers, err = s.reader.sections.Decode(resp.text, r.ID.Gen, r.Buffers)
	return err
}

// startsSection reports whether the reader's line starts a section.
func (s *session) startsSection() bool {
	return s.cfg.Runner != nil && len(s.reader.line) > 0 && s.reader.line[0] == docbuffer.SectionStart && !s.isLoadingFunction()
}
