package kafka

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/brokermsg"
	"weir/internal/connector/store"
	"weir/stream"
)

// message is a Kafka record that is to be written.
type message struct {
	key, value   []byte // nil: null
	topic        string // "": that of the sink
	headers      []kgo.RecordHeader
	record, line int   // what it is made of: indices from 0
	refusal      error // why the brokers do not take it; nil: they have not said so
}

// size is about how many bytes the message has in a batch, and no fewer.
func (m *message) size() int {
	n := len(m.key) + len(m.value) + 32
	for _, h := range m.headers {
		n += len(h.Key) + len(h.Value) + 8
	}
	return n
}

// encoder makes messages of records. It copies them, since a flight may outlast the records of its Write. The messages are lent until the
// next call.
type encoder struct {
	key     func(dst []byte, r *stream.Record, line []byte) []byte // nil: the record's
	keyName string
	log     *slog.Logger
	warned  bool // of a line without the key

	messages []message
	bytes    []byte
	headers  []kgo.RecordHeader
}

// isOneValue reports whether a record becomes one message.
func isOneValue(r *stream.Record) bool {
	if r.IsFile() || bytes.IndexByte(r.Body, '\n') < 0 {
		return true
	}
	form := r.Header[brokermsg.HeaderValue]
	return (form == brokermsg.ValueMultiline || form == brokermsg.ValueFinalNewline) && (r.Header[brokermsg.HeaderSingle] == "" || isSingle(r.Body))
}

// isSingle reports whether a text is one line or one JSON document.
func isSingle(text []byte) bool {
	text = jsonl.Trim(text)
	return bytes.IndexByte(text, '\n') < 0 || json.Valid(text)
}

func (e *encoder) encode(rs []stream.Record) []message {
	e.messages, e.bytes, e.headers = e.messages[:0], slices.Grow(e.bytes[:0], 1), e.headers[:0]
	for i := range rs {
		r := &rs[i]
		var passed []kgo.RecordHeader
		if len(r.Header) > 0 {
			for _, name := range slices.Sorted(maps.Keys(r.Header)) {
				if !steers(name) && name != HeaderID {
					passed = append(passed, kgo.RecordHeader{Key: name, Value: e.keep(append(e.bytes, r.Header[name]...))})
				}
			}
		}
		var key []byte
		if r.Key != nil {
			key = e.keep(append(e.bytes, r.Key...))
		}
		id, one := hexID(r.ID), isOneValue(r)
		for line, rest, more := 0, r.Body, true; more; line++ {
			text, name := rest, append(e.bytes, id[:]...)
			if more = !one; more {
				text, rest, more = bytes.Cut(rest, []byte{'\n'})
				name = strconv.AppendInt(append(name, '-'), int64(line+1), 10)
			}
			first := len(e.headers)
			e.headers = append(append(e.headers, passed...), kgo.RecordHeader{Key: HeaderID, Value: e.keep(name)})
			m := message{key: e.keyOf(r, text, key), value: e.valueOf(r, text), headers: slices.Clip(e.headers[first:]), record: i, line: line}
			e.messages = append(e.messages, m)
		}
	}
	return e.messages
}

// keep takes the encoder's bytes with more appended, and returns what was appended. That is never nil.
func (e *encoder) keep(grown []byte) []byte {
	added := slices.Clip(grown[len(e.bytes):])
	e.bytes = grown
	return added
}

func (e *encoder) valueOf(r *stream.Record, text []byte) []byte {
	switch form := r.Header[brokermsg.HeaderValue]; {
	case form == brokermsg.ValueNull && len(r.Body) == 0:
		return nil
	case form == brokermsg.ValueFinalNewline:
		return e.keep(append(append(e.bytes, text...), '\n'))
	}
	return e.keep(append(e.bytes, text...))
}

// keyOf returns the key of a line, or else that of its record.
func (e *encoder) keyOf(r *stream.Record, text, ofRecord []byte) []byte {
	if e.key == nil {
		return ofRecord
	}
	if key := e.keep(e.key(e.bytes, r, text)); len(key) > 0 {
		return key
	}
	if ofRecord == nil && !e.warned && !fieldpath.IsBlank(text) {
		e.warned = true
		e.log.Warn("a line lacks the key of the sink: such lines are written without one", "key", e.keyName)
	}
	return ofRecord
}

func hexID(id stream.ID) (digits [80]byte) {
	var b [store.IDBytes]byte
	hex.Encode(digits[:], store.AppendID(b[:0], id))
	return digits
}
