package kafka

import (
	"bytes"
	"encoding/hex"
	"log/slog"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/store"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

// outgoingMessage is a Kafka message that the sink is about to produce. This file calls Kafka's records messages, to
// distinguish them from weir's records.
type outgoingMessage struct {
	key, value             []byte // nil means null
	topic                  string // "" means the sink's only topic
	headers                []kgo.RecordHeader
	recordIndex, lineIndex int   // the weir record and the line that it was made from, counting from 0
	rejection              error // why the message cannot be written; nil unless it has been rejected
}

// estimatedSize returns a close upper bound on the number of bytes that the message takes in a Kafka batch.
func (m *outgoingMessage) estimatedSize() int {
	n := len(m.key) + len(m.value) + 32 // 32 bytes cover the fixed fields and length prefixes of a message.
	for _, h := range m.headers {
		n += len(h.Key) + len(h.Value) + 8 // 8 bytes cover the two length prefixes.
	}
	return n
}

// messageEncoder converts the weir records given to the sink into Kafka messages, normally one message per line.
// It copies all data, because a write may remain in flight after Sink.Write has returned and its records are reused.
type messageEncoder struct {
	// extractKey appends to dst the part of a line that the sink's setting "key" selects as the message key. It is nil
	// without that setting, and messages then get the key of their record.
	extractKey       func(dst []byte, r *stream.Record, line []byte) []byte
	keyName          string // the value of that setting, for log messages
	log              *slog.Logger
	warnedMissingKey bool

	// The buffers below are reused by every call of encode.
	messages []outgoingMessage
	arena    []byte // backing memory for keys, values and header values
	headers  []kgo.RecordHeader
}

// encode converts records into messages, which are valid until the next call. Each message carries the headers of its
// record, except those that are internal to weir. It also gets the header "weir-id" (HeaderID), which holds the record's
// ID, plus the line number if the record is split.
func (e *messageEncoder) encode(records []stream.Record) []outgoingMessage {
	// Grow makes the arena non-nil. An empty slice of a nil arena would be nil, which Kafka would store as null.
	e.messages, e.arena, e.headers = e.messages[:0], slices.Grow(e.arena[:0], 1), e.headers[:0]
	for i := range records {
		r := &records[i]
		var recordHeaders []kgo.RecordHeader
		if len(r.Header) > 0 {
			for _, name := range slices.Sorted(maps.Keys(r.Header)) {
				if !isControlHeader(name) && name != HeaderID {
					recordHeaders = append(recordHeaders, kgo.RecordHeader{Key: name, Value: e.extendArena(append(e.arena, r.Header[name]...))})
				}
			}
		}
		var key []byte
		if r.Key != nil {
			key = e.extendArena(append(e.arena, r.Key...))
		}
		id, isSingle := hexID(r.ID), kafkaconfig.IsSingleMessage(r)
		for line, rest, more := 0, r.Body, true; more; line++ {
			text, idHeader := rest, append(e.arena, id[:]...)
			if more = !isSingle; more {
				text, rest, more = bytes.Cut(rest, []byte{'\n'})
				idHeader = strconv.AppendInt(append(idHeader, '-'), int64(line+1), 10)
			}
			first := len(e.headers)
			e.headers = append(append(e.headers, recordHeaders...), kgo.RecordHeader{Key: HeaderID, Value: e.extendArena(idHeader)})
			m := outgoingMessage{key: e.messageKey(r, text, key), value: e.messageValue(r, text),
				headers: slices.Clip(e.headers[first:]), recordIndex: i, lineIndex: line}
			e.messages = append(e.messages, m)
		}
	}
	return e.messages
}

// extendArena takes the result of appending to e.arena, makes it the new arena, and returns the appended bytes. The
// result is never nil, so an empty key or value stays distinct from null.
func (e *messageEncoder) extendArena(grown []byte) []byte {
	added := slices.Clip(grown[len(e.arena):])
	e.arena = grown
	return added
}

// messageValue returns the value for text. It restores a tombstone or a trailing newline that a tap has recorded in
// the header brokermsg.HeaderValue.
func (e *messageEncoder) messageValue(r *stream.Record, text []byte) []byte {
	switch form := r.Header[brokermsg.HeaderValue]; {
	case form == brokermsg.ValueNull && len(r.Body) == 0:
		return nil
	case form == brokermsg.ValueFinalNewline:
		return e.extendArena(append(append(e.arena, text...), '\n'))
	}
	return e.extendArena(append(e.arena, text...))
}

// messageKey returns the configured key of a line. If none is configured or the line lacks it, it returns recordKey.
func (e *messageEncoder) messageKey(r *stream.Record, text, recordKey []byte) []byte {
	if e.extractKey == nil {
		return recordKey
	}
	if key := e.extendArena(e.extractKey(e.arena, r, text)); len(key) > 0 {
		return key
	}
	if recordKey == nil && !e.warnedMissingKey && !fieldpath.IsBlank(text) {
		e.warnedMissingKey = true
		e.log.Warn("a line lacks the key of the sink: such lines are written without one", "key", e.keyName)
	}
	return recordKey
}

// hexID returns the 40 bytes of a record ID as hex digits.
func hexID(id stream.ID) (digits [80]byte) {
	var b [store.IDBytes]byte
	hex.Encode(digits[:], store.AppendID(b[:0], id))
	return digits
}
