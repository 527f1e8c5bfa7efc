package worker

// The keys and the stored form of remembered answers. Both outlive releases. Pure.

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/varint"
	"weir/internal/responsecache"
	"weir/stream"
)

// sight says what a program or an endpoint gets of a record besides its body.
type sight struct{ headers, key bool }

// keyOf hashes all of a record that may decide its answer. Lines come from strangers, so the hash must resist collisions.
func (s sight) keyOf(r *stream.Record) responsecache.Key {
	text := s.appendContent(make([]byte, 0, len(r.Body)+16), &r.Out)
	for i := range r.Parts {
		text = s.appendContent(varint.AppendBytes(text, r.Parts[i].From), &r.Parts[i].Out)
	}
	sum := sha256.Sum256(text)
	return responsecache.Key(sum[:])
}

func (s sight) appendContent(b []byte, o *stream.Out) []byte {
	b = varint.AppendBytes(b, o.Body)
	if s.key {
		b = varint.AppendBytes(b, o.Key)
	}
	header := maps.Clone(o.Header)
	maps.DeleteFunc(header, func(name, _ string) bool { return name != stream.HeaderRecord && (!s.headers || isIncidental(name)) })
	return appendHeader(b, header)
}

// isIncidental reports whether a header tells how a record has come, and not what it is. It differs when the same input is read again.
func isIncidental(name string) bool {
	return strings.HasPrefix(name, "weir-") || name == "mtime" || name == "host"
}

func appendHeader(b []byte, header map[string]string) []byte {
	b = binary.AppendUvarint(b, uint64(len(header)))
	for _, name := range slices.Sorted(maps.Keys(header)) {
		b = varint.AppendBytes(varint.AppendBytes(b, name), header[name])
	}
	return b
}

// An answer is its outputs, each with a number of these flags, its body, and what the flags announce. Key and headers are stored as
// changes to those of the input, since another record with the same line has its own.
const (
	hasPort    = 1 << iota // the port
	hasKey                 // the key
	hasHeader              // the headers that were removed, with empty values, and those that were set
	knownFlags = hasPort | hasKey | hasHeader
)

var errStoredAnswer = &stream.ConfigError{Err: errors.New("a remembered answer is damaged, or of a later release: drop the role's answers with --forget")}

// encodeAnswer returns the stored form of what has come of a record.
func encodeAnswer(outs []stream.Out, r *stream.Record) []byte {
	b := []byte{}
	for _, o := range outs {
		at := len(b)
		b = varint.AppendBytes(append(b, 0), o.Body)
		if o.Port != "" {
			b[at] |= hasPort
			b = varint.AppendBytes(b, o.Port)
		}
		if !bytes.Equal(o.Key, r.Key) {
			b[at] |= hasKey
			b = varint.AppendBytes(b, o.Key)
		}
		if !maps.Equal(o.Header, r.Header) {
			b[at] |= hasHeader
			removed, set := headerChanges(r.Header, o.Header)
			b = appendHeader(appendHeader(b, removed), set)
		}
	}
	return b
}

func headerChanges(before, after map[string]string) (removed, set map[string]string) {
	removed, set = make(map[string]string), maps.Clone(after)
	for name, old := range before {
		value, kept := after[name]
		if !kept {
			removed[name] = ""
		} else if value == old {
			delete(set, name)
		}
	}
	return removed, set
}

// decodeAnswer returns the outputs of a stored answer for a record. They share memory with both.
func decodeAnswer(stored []byte, r *stream.Record) (outs []stream.Out, err error) {
	in := varint.Reader{Rest: stored}
	for len(in.Rest) > 0 {
		flags := in.Uvarint()
		o := stream.Out{Body: in.Bytes(), Key: r.Key, Header: r.Header}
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
		if in.Short || flags > knownFlags {
			return nil, errStoredAnswer
		}
		outs = append(outs, o)
	}
	return outs, nil
}

func readHeader(in *varint.Reader, each func(name, value string)) {
	for n := in.Uvarint(); n > 0 && !in.Short; n-- {
		each(string(in.Bytes()), string(in.Bytes()))
	}
}
