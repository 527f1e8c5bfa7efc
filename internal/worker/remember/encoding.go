package remember

// This file defines the keys of the response cache, which a role with the setting `remember` uses to avoid repeating a call
// for the same line. They are persistent, and must stay compatible across releases. callee.EncodeOutputs defines the values.

import (
	"crypto/sha256"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/varint"
	"weir/internal/responsecache"
	"weir/internal/worker/callee"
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
	return callee.AppendHeader(b, header)
}

// isDeliveryHeader reports whether a header describes how a record arrived, and not its content. Such a header differs
// when the same input is read again.
func isDeliveryHeader(name string) bool {
	return strings.HasPrefix(name, "weir-") || name == "mtime" || name == "host"
}
