package callee

// This file encodes the outputs of a call, for the response cache and for the file of a Buffer. The cache is persistent, so
// the encoding must stay compatible across releases.

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"iter"
	"maps"
	"slices"

	"weir/internal/base/varint"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// AppendHeader appends the number of headers, and then each name and value, sorted by name.
func AppendHeader(b []byte, header map[string]string) []byte {
	b = binary.AppendUvarint(b, uint64(len(header)))
	for _, name := range slices.Sorted(maps.Keys(header)) {
		b = varint.AppendBytes(varint.AppendBytes(b, name), header[name])
	}
	return b
}

// A cached response is a sequence of outputs. Each is encoded as a byte of these flags, its body, and the fields that
// the flags announce. Package remember reserves the first byte 0x40 for a response that it has stored in chunks.
//
// An output's record key and headers are stored only where they differ from those of the input record. That way, when
// the response is reused for another record with the same line, the outputs inherit that record's key and headers.
const (
	hasPort    = 1 << iota // followed by the port
	hasKey                 // followed by the key
	hasHeader              // followed by the removed headers, with empty values, and then those that were set
	hasBuffers             // the body is that of a record with buffers
	knownFlags = hasPort | hasKey | hasHeader | hasBuffers
)

// ErrBadCachedResponse is the error for outputs that cannot be decoded.
var ErrBadCachedResponse = &stream.ConfigError{Err: errors.New("a stored response is damaged, or of a later release: drop the role's responses with --forget")}

// EncodeOutputs encodes the outputs that were produced for r.
func EncodeOutputs(outs []stream.Out, r *stream.Record) []byte {
	b := []byte{}
	for _, o := range outs {
		start, flags := len(b), byte(0)
		if used := o.Buffers.UsedBy(o.Body); used != nil {
			o.Body, flags = docbuffer.AppendBody(nil, o.Body, used), hasBuffers
		}
		b = varint.AppendBytes(append(slices.Grow(b, 1+binary.MaxVarintLen32+len(o.Body)), flags), o.Body)
		if o.Port != "" {
			b[start] |= hasPort
			b = varint.AppendBytes(b, o.Port)
		}
		if !bytes.Equal(o.Key, r.Key) {
			b[start] |= hasKey
			b = varint.AppendBytes(b, o.Key)
		}
		if !maps.Equal(o.Header, r.Header) {
			b[start] |= hasHeader
			removed, set := diffHeaders(r.Header, o.Header)
			b = AppendHeader(AppendHeader(b, removed), set)
		}
	}
	return b
}

func diffHeaders(before, after map[string]string) (removed, set map[string]string) {
	removed, set = make(map[string]string), maps.Clone(after)
	for name, old := range before {
		value, ok := after[name]
		if !ok {
			removed[name] = ""
		} else if value == old {
			delete(set, name)
		}
	}
	return removed, set
}

// DecodeOutputs returns the outputs of a cached response, which inherit their key and headers from r. They share
// memory with stored and with r.
func DecodeOutputs(stored []byte, r *stream.Record) (outs []stream.Out, err error) {
	in := varint.Reader{Rest: stored}
	for len(in.Rest) > 0 {
		flags := in.Uvarint()
		o := stream.Out{Body: in.Bytes(), Key: r.Key, Header: r.Header}
		if flags&hasBuffers != 0 {
			if o.Body, _, o.Buffers = docbuffer.Unpack(o.Body, docbuffer.Mark(nil)); o.Buffers == nil {
				return nil, ErrBadCachedResponse
			}
		}
		if flags&hasPort != 0 {
			o.Port = string(in.Bytes())
		}
		if flags&hasKey != 0 {
			o.Key = in.Bytes()
		}
		if flags&hasHeader != 0 {
			o.Header = make(map[string]string)
			maps.Copy(o.Header, r.Header)
			readHeader(&in, func(name, _ string) { delete(o.Header, name) })
			readHeader(&in, func(name, value string) { o.Header[name] = value })
		}
		if in.Short || flags > knownFlags { // the data is truncated, or has unknown flags
			return nil, ErrBadCachedResponse
		}
		outs = append(outs, o)
	}
	return outs, nil
}

func readHeader(in *varint.Reader, visit func(name, value string)) {
	for n := in.Uvarint(); n > 0 && !in.Short; n-- {
		visit(string(in.Bytes()), string(in.Bytes()))
	}
}

// maxEncodedOutputBytes is more than the largest record together with the most buffers that a document may have.
const maxEncodedOutputBytes = 1 << 30

// WriteOutput writes an output for r with its length, so that ReadOutputs needs memory for only one at a time.
func WriteOutput(w io.Writer, out stream.Out, r *stream.Record) error {
	encoded := EncodeOutputs([]stream.Out{out}, r)
	if _, err := w.Write(binary.AppendUvarint(nil, uint64(len(encoded)))); err != nil {
		return err
	}
	_, err := w.Write(encoded)
	return err
}

// ReadOutputs returns the outputs that WriteOutput has written. An error is the last element.
func ReadOutputs(from io.Reader, r *stream.Record) iter.Seq2[stream.Out, error] {
	return func(yield func(stream.Out, error) bool) {
		for in := bufio.NewReader(from); ; {
			out, err := readOutput(in, r)
			if err == io.EOF || !yield(out, err) || err != nil {
				return
			}
		}
	}
}

// readOutput returns io.EOF only if in ends between two outputs.
func readOutput(in *bufio.Reader, r *stream.Record) (stream.Out, error) {
	size, err := binary.ReadUvarint(in)
	if err != nil {
		return stream.Out{}, err
	}
	if size > maxEncodedOutputBytes {
		return stream.Out{}, ErrBadCachedResponse
	}
	encoded := make([]byte, size)
	if _, err := io.ReadFull(in, encoded); err == io.EOF {
		return stream.Out{}, io.ErrUnexpectedEOF
	} else if err != nil {
		return stream.Out{}, err
	}
	outs, err := DecodeOutputs(encoded, r)
	if err != nil || len(outs) != 1 {
		return stream.Out{}, ErrBadCachedResponse
	}
	return outs[0], nil
}
