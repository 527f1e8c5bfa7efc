package passes

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"

	"weir/internal/base/spool"
	"weir/node/sink"
	"weir/stream"
)

// held is the records that wait for the end of the last pass. It is also the tap that reads them, one source after the other, so that the
// results of several nodes are not interleaved. The zero value has none.
type held struct {
	files []*heldFile
	buf   []byte
}

// heldFile has the records of one source, in a file without a name. A record is its body, its key, the number of its headers and each name
// and value. Numbers and the lengths before the texts are varints.
type heldFile struct {
	source uint64
	spool.File
}

// add keeps records of one source: all, or none.
func (h *held) add(rs []stream.Record) error {
	i := slices.IndexFunc(h.files, func(f *heldFile) bool { return f.source == rs[0].ID.Source })
	if i < 0 {
		i = len(h.files)
		h.files = append(h.files, &heldFile{source: rs[0].ID.Source})
	}
	b := h.buf[:0]
	for k := range rs {
		b = binary.AppendUvarint(appendText(appendText(b, rs[k].Body), rs[k].Key), uint64(len(rs[k].Header)))
		for name, value := range rs[k].Header {
			b = appendText(appendText(b, name), value)
		}
	}
	h.buf = b
	if _, err := h.files[i].Write(b); err != nil {
		return sink.DiskFailed(os.TempDir(), err)
	}
	return nil
}

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

// drop forgets all records.
func (h *held) drop() {
	for _, f := range h.files {
		f.Reset()
	}
	h.files = nil
}

func (*held) Partitions(context.Context) ([]string, error) { return []string{"held"}, nil }

func (*held) Replayable() bool { return false }

func (h *held) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	var parts []io.Reader
	for _, f := range h.files {
		parts = append(parts, f.Reader())
	}
	return &heldReader{from: bufio.NewReaderSize(io.MultiReader(parts...), 64<<10)}, nil
}

// heldReader reads held records.
type heldReader struct {
	from      *bufio.Reader
	body, key []byte
	err       error // the first of a record
}

func (r *heldReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if _, err := r.from.Peek(1); err == io.EOF {
		return stream.Out{}, nil, io.EOF
	}
	r.body = r.text(r.body)
	r.key = r.text(r.key)
	out := stream.Out{Body: r.body}
	if len(r.key) > 0 {
		out.Key = r.key
	}
	for range r.number() {
		if out.Header == nil {
			out.Header = make(map[string]string)
		}
		name := string(r.text(nil))
		out.Header[name] = string(r.text(nil))
	}
	if r.err != nil {
		return stream.Out{}, nil, fmt.Errorf("read the result from %s: %v", os.TempDir(), r.err) // an io.EOF is no end here
	}
	return out, nil, nil
}

// number reads a varint. It returns 0 after an error.
func (r *heldReader) number() (n uint64) {
	if r.err == nil {
		n, r.err = binary.ReadUvarint(r.from)
	}
	return n
}

// text reads a text into b.
func (r *heldReader) text(b []byte) []byte {
	n := int(r.number())
	if b = slices.Grow(b[:0], n)[:n]; r.err == nil {
		_, r.err = io.ReadFull(r.from, b)
	}
	return b
}

func (*heldReader) Done(stream.Position, error) {}

func (*heldReader) Close() error { return nil }
