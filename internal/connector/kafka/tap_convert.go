package kafka

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/record/brokermsg"
	"weir/internal/record/document"
	"weir/stream"
)

// convertRecord converts a Kafka message into a stream.Out, the form in which a tap emits a weir record.
//
// weir treats a body as lines of text without a final newline, whereas a Kafka value is arbitrary bytes or null. So a
// value that is not a plain line gets the header brokermsg.HeaderValue, from which a sink can restore it exactly.
// convertRecord returns an error if the value exceeds weir's size limit, or if the key or headers do and the tap is not
// configured to trim them.
func (r *partitionReader) convertRecord(msg *kgo.Record) (stream.Out, error) {
	cfg := &r.tap.cfg
	out, valueForm := stream.Out{Body: msg.Value, Key: msg.Key}, ""
	switch i := bytes.IndexByte(msg.Value, '\n'); {
	case msg.Value == nil:
		valueForm = brokermsg.ValueNull
	// A value without a newline needs no header. Neither does any value if cfg.Files is set, which passes each value on
	// unchanged, as the content of a file instead of as lines.
	case i < 0 || cfg.Files:
	case msg.Value[len(msg.Value)-1] == '\n':
		out.Body, valueForm = msg.Value[:len(msg.Value)-1], brokermsg.ValueFinalNewline
	default:
		valueForm = brokermsg.ValueMultiline
	}
	if len(out.Body) > cfg.RecordMax {
		return out, fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(out.Body), cfg.RecordMax)
	}
	if valueForm != "" && cfg.Documents { // cfg.Documents asks for each multi-line JSON document to be put on one line.
		out.Body = brokermsg.FlattenDocuments(out.Body)
	}
	// With cfg.Blocks, the values of many messages are joined into one block, which cannot carry the key and headers of each.
	// They are dropped, unless cfg.Meta says that a downstream jq filter reads the messages' metadata.
	if cfg.Blocks && !cfg.Meta {
		return stream.Out{Body: out.Body, Header: r.documentMark(msg, out.Body)}, nil
	}
	// cfg.Origin asks for headers that say where each record came from.
	if valueForm != "" || len(msg.Headers) > 0 || cfg.Files || cfg.Origin || cfg.Meta {
		out.Header = r.resetHeaders(msg, out.Body, valueForm)
		for _, h := range msg.Headers {
			r.copyHeader(h)
		}
	}
	if out.Key == nil && out.Header == nil {
		return out, nil
	}
	err := out.CheckSize()
	switch {
	case err == nil:
		return out, nil
	case !cfg.Trim:
		return out, fmt.Errorf("it has %w; to read such records without the oversized parts, set oversize: trim", err)
	case !r.warnedTrim:
		r.warnedTrim = true
		cfg.Log.Warn("a key or headers that are too large are left out", "topic", r.tap.topic, "partition", r.partition, "offset", msg.Offset, "err", err)
	}
	return r.trimOversized(msg, out, valueForm), nil
}

// resetHeaders clears the reader's header map, and sets the headers that the tap itself generates for msg. body is
// that of its record.
func (r *partitionReader) resetHeaders(msg *kgo.Record, body []byte, valueForm string) map[string]string {
	clear(r.header)
	if valueForm != "" {
		r.header[brokermsg.HeaderValue] = valueForm
		r.header = document.Mark(body, r.header, "")
	}
	// HeaderSingle marks a value that is one item although it has newlines: a line with its final newline, or a multi-line
	// JSON document. If a program turns that item into several, a sink such as Kafka writes each as a message of its own.
	if valueForm != "" && valueForm != brokermsg.ValueNull && kafkaconfig.IsSingleLineOrDocument(&stream.Out{Body: body, Header: r.header}) {
		r.header[brokermsg.HeaderSingle] = "true"
	}
	if valueForm != "" { // HTML and XML get no HeaderSingle, so they remain one message even after a program has edited them.
		r.header = document.Mark(body, r.header, contentTypeOf(msg))
	}
	if r.tap.cfg.Files {
		r.header[stream.HeaderRecord] = stream.RecordFile
	}
	// HeaderMessages carries the metadata that a downstream jq filter reads. It holds TOPIC/PARTITION, followed by an entry
	// with the offset and time of each message in the record. Here there is only one message.
	if r.tap.cfg.Meta {
		r.resetMessagesHeader()
		r.messagesHeader = brokermsg.Metadata{Offset: msg.Offset, Time: msg.Timestamp}.AppendEntry(r.messagesHeader)
		r.header[brokermsg.HeaderMessages] = string(r.messagesHeader)
	}
	if r.tap.cfg.Origin { // Locate the record in the input, with the same headers as for a line of a file.
		r.header["host"], r.header["line"] = r.tap.cfg.Brokers[0], strconv.FormatInt(msg.Offset, 10)
		r.header["path"] = r.tap.topic + "/" + strconv.Itoa(int(r.partition))
	}
	return r.header
}

// contentTypeOf returns the last Content-Type header of a message, or "".
func contentTypeOf(msg *kgo.Record) string {
	for _, h := range slices.Backward(msg.Headers) {
		if strings.EqualFold(h.Key, "Content-Type") {
			return string(h.Value)
		}
	}
	return ""
}

// copyHeader copies a header of the Kafka message, unless weir uses that name for a header of its own. If a name occurs
// twice, the later value wins, as with lastHeader in the Java client.
func (r *partitionReader) copyHeader(h kgo.RecordHeader) {
	if !isControlHeader(h.Key) && !(r.tap.cfg.Origin && (h.Key == "host" || h.Key == "path" || h.Key == "line")) {
		r.header[h.Key] = string(h.Value)
	}
}

// trimOversized makes a record fit weir's limits. It omits a key that is too large, and every header that does not fit
// together with the ones before it.
func (r *partitionReader) trimOversized(msg *kgo.Record, out stream.Out, valueForm string) stream.Out {
	if (&stream.Out{Key: out.Key}).CheckSize() != nil {
		out.Key = nil
	}
	out.Header = r.resetHeaders(msg, out.Body, valueForm)
	for _, h := range msg.Headers {
		if r.copyHeader(h); (&stream.Out{Header: out.Header}).CheckSize() != nil {
			delete(out.Header, h.Key)
		}
	}
	return out
}
