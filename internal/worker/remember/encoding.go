package remember

// This file defines the cache keys and the values of the response cache, which a role with the setting `remember` uses
// to avoid repeating a call for the same line. Both are persistent, and must stay compatible across releases. The code
// performs no I/O.

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/varint"
	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/stream"
)

// visibleFields specifies whether a program or an endpoint receives a record's headers and the record's own key, besides
// its body. Only what it receives can affect the response, so only that goes into the cache key.
type visibleFields struct{ Headers, Key bool }

// CacheKey hashes everything in a record that may affect its response. Input is untrusted, so the hash must be
// collision-resistant.
func (v visibleFields) CacheKey(r *stream.Record) responsecache.Key {
	var onStack [1 << 10]byte // enough for most lines
	content := v.appendContent(slices.Grow(onStack[:0], len(r.Body)+16), &r.Out)
	for i := range r.Parts { // the inputs of a merge role, each with the role that produced it
		content = v.appendContent(varint.AppendBytes(content, r.Parts[i].From), &r.Parts[i].Out)
	}
	sum := sha256.Sum256(content)
	return responsecache.Key(sum[:])
}

// appendContent appends what the program or endpoint sees of a record. A stream.Out holds a record's body, key and
// headers, for inputs as well as outputs.
func (v visibleFields) appendContent(b []byte, o *stream.Out) []byte {
	b = varint.AppendBytes(b, o.Body)
	if v.Key {
		b = varint.AppendBytes(b, o.Key)
	}
	if len(o.Header) == 0 { // fast path
		return append(b, 0)
	}
	header := maps.Clone(o.Header)
	maps.DeleteFunc(header, func(name, _ string) bool {
		// The header stream.HeaderRecord says whether the record is a file or text, and is always included.
		return name != stream.HeaderRecord && (!v.Headers || isDeliveryHeader(name))
	})
	return appendHeader(b, header)
}

// isDeliveryHeader reports whether a header describes how a record arrived, and not its content. Such a header differs
// when the same input is read again.
func isDeliveryHeader(name string) bool {
	return strings.HasPrefix(name, "weir-") || name == "mtime" || name == "host"
}

func appendHeader(b []byte, header map[string]string) []byte {
	b = binary.AppendUvarint(b, uint64(len(header)))
	for _, name := range slices.Sorted(maps.Keys(header)) {
		b = varint.AppendBytes(varint.AppendBytes(b, name), header[name])
	}
	return b
}

// A cached response is a sequence of outputs. Each is encoded as a byte of these flags, its body, and the fields that
// the flags announce.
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

var errBadCachedResponse = &stream.ConfigError{Err: errors.New("a stored response is damaged, or of a later release: drop the role's responses with --forget")}

// encodeResponse encodes the outputs that were produced for r.
func encodeResponse(outs []stream.Out, r *stream.Record) []byte {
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
			b = appendHeader(appendHeader(b, removed), set)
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

// decodeResponse returns the outputs of a cached response, which inherit their key and headers from r. They share
// memory with stored and with r.
func decodeResponse(stored []byte, r *stream.Record) (outs []stream.Out, err error) {
	in := varint.Reader{Rest: stored}
	for len(in.Rest) > 0 {
		flags := in.Uvarint()
		o := stream.Out{Body: in.Bytes(), Key: r.Key, Header: r.Header}
		if flags&hasBuffers != 0 {
			if o.Body, _, o.Buffers = docbuffer.Unpack(o.Body, docbuffer.Mark(nil)); o.Buffers == nil {
				return nil, errBadCachedResponse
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
			return nil, errBadCachedResponse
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
