package kafka

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/brokermsg"
	"weir/stream"
	"weir/stream/wire"
)

// convertRecord converts a Kafka record into a weir record.
//
// weir treats a body as lines of text without a final newline, whereas a Kafka value is arbitrary bytes or null. So a
// value that is not a plain line gets the header brokermsg.HeaderValue, from which a sink can restore it exactly.
// convertRecord returns an error if the value exceeds weir's size limit, or if the key or headers do and the tap is not
// configured to trim them.
func (r *partitionReader) convertRecord(rec *kgo.Record) (stream.Out, error) {
	cfg := &r.tap.cfg
	out, valueForm := stream.Out{Body: rec.Value, Key: rec.Key}, ""
	switch i := bytes.IndexByte(rec.Value, '\n'); {
	case rec.Value == nil:
		valueForm = brokermsg.ValueNull
	case i < 0 || cfg.Files: // A value without a newline needs no header, and neither does one that is treated as a file (cfg.Files).
	case rec.Value[len(rec.Value)-1] == '\n':
		out.Body, valueForm = rec.Value[:len(rec.Value)-1], brokermsg.ValueFinalNewline
	default:
		valueForm = brokermsg.ValueMultiline
	}
	if len(out.Body) > cfg.RecordMax {
		return out, fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(out.Body), cfg.RecordMax)
	}
	if valueForm != "" && cfg.Documents { // Put a multi-line JSON document on one line.
		out.Body = brokermsg.FlattenDocuments(out.Body)
	}
	// If the pipeline expects blocks of lines (cfg.Blocks), the record gets no key or headers, unless a downstream filter
	// reads the message's metadata (cfg.Meta).
	if cfg.Blocks && !cfg.Meta {
		return stream.Out{Body: out.Body}, nil
	}
	// cfg.Origin asks for headers that say where each record came from.
	if valueForm != "" || len(rec.Headers) > 0 || cfg.Files || cfg.Origin || cfg.Meta {
		out.Header = r.resetHeaders(rec, valueForm)
		for _, h := range rec.Headers {
			r.copyHeader(h)
		}
	}
	if out.Key == nil && out.Header == nil {
		return out, nil
	}
	err := (&wire.Record{Key: out.Key, Header: out.Header}).Check() // Checks weir's size limits for keys and headers.
	switch {
	case err == nil:
		return out, nil
	case !cfg.Trim:
		return out, fmt.Errorf("it has %w; to read such records without what is too large, set oversize: trim", err)
	case !r.warnedTrim:
		r.warnedTrim = true
		cfg.Log.Warn("a key or headers that are too large are left out", "topic", r.tap.topic, "partition", r.partition, "offset", rec.Offset, "err", err)
	}
	return r.trimOversized(rec, out, valueForm), nil
}

// resetHeaders clears the reader's header map, and sets the headers that the tap itself generates for rec.
func (r *partitionReader) resetHeaders(rec *kgo.Record, valueForm string) map[string]string {
	clear(r.header)
	if valueForm != "" {
		r.header[brokermsg.HeaderValue] = valueForm
	}
	// HeaderSingle marks a value that has newlines, but is still only one line or one JSON document. If a program turns it
	// into several, a broker sink then knows to write each of them as a message of its own.
	if valueForm != "" && valueForm != brokermsg.ValueNull && isSingleLineOrDocument(rec.Value) {
		r.header[brokermsg.HeaderSingle] = "true"
	}
	if r.tap.cfg.Files {
		r.header[stream.HeaderRecord] = stream.RecordFile
	}
	// For a downstream filter, HeaderMessages holds TOPIC/PARTITION, followed by the offset and time of the message.
	if r.tap.cfg.Meta {
		r.resetMessagesHeader()
		r.messagesHeader = brokermsg.Metadata{Offset: rec.Offset, Time: rec.Timestamp}.AppendEntry(r.messagesHeader)
		r.header[brokermsg.HeaderMessages] = string(r.messagesHeader)
	}
	if r.tap.cfg.Origin { // Locate the record in the input, with the same headers as for a line of a file.
		r.header["host"], r.header["line"] = r.tap.cfg.Brokers[0], strconv.FormatInt(rec.Offset, 10)
		r.header["path"] = r.tap.topic + "/" + strconv.Itoa(int(r.partition))
	}
	return r.header
}

// copyHeader copies a header of the Kafka record, unless weir reserves its name. If a name occurs twice, the later
// value wins, as with lastHeader in the Java client.
func (r *partitionReader) copyHeader(h kgo.RecordHeader) {
	if !isControlHeader(h.Key) && !(r.tap.cfg.Origin && (h.Key == "host" || h.Key == "path" || h.Key == "line")) {
		r.header[h.Key] = string(h.Value)
	}
}

// trimOversized makes a record fit weir's limits. It omits a key that is too large, and every header that does not fit
// together with the ones before it.
func (r *partitionReader) trimOversized(rec *kgo.Record, out stream.Out, valueForm string) stream.Out {
	if (&wire.Record{Key: out.Key}).Check() != nil {
		out.Key = nil
	}
	out.Header = r.resetHeaders(rec, valueForm)
	for _, h := range rec.Headers {
		if r.copyHeader(h); (&wire.Record{Header: out.Header}).Check() != nil {
			delete(out.Header, h.Key)
		}
	}
	return out
}
