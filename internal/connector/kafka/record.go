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

// convert makes a weir record of a Kafka record.
func (r *reader) convert(k *kgo.Record) (stream.Out, error) {
	cfg := &r.tap.cfg
	out, form := stream.Out{Body: k.Value, Key: k.Key}, ""
	switch i := bytes.IndexByte(k.Value, '\n'); {
	case k.Value == nil:
		form = brokermsg.ValueNull
	case i < 0 || cfg.Files:
	case k.Value[len(k.Value)-1] == '\n':
		out.Body, form = k.Value[:len(k.Value)-1], brokermsg.ValueFinalNewline
	default:
		form = brokermsg.ValueMultiline
	}
	if len(out.Body) > cfg.RecordMax {
		return out, fmt.Errorf("the value has %d bytes, more than %d: raise record-max", len(out.Body), cfg.RecordMax)
	}
	if form != "" && cfg.Documents {
		out.Body = brokermsg.FlattenDocuments(out.Body)
	}
	if cfg.Blocks && !cfg.Meta { // of a single value
		return stream.Out{Body: out.Body}, nil
	}
	if form != "" || len(k.Headers) > 0 || cfg.Files || cfg.Origin || cfg.Meta {
		out.Header = r.ownHeaders(k, form)
		for _, h := range k.Headers {
			r.add(h)
		}
	}
	if out.Key == nil && out.Header == nil {
		return out, nil
	}
	err := (&wire.Record{Key: out.Key, Header: out.Header}).Check()
	switch {
	case err == nil:
		return out, nil
	case !cfg.Trim:
		return out, fmt.Errorf("it has %w; to read such records without what is too large, set oversize: trim", err)
	case !r.warned:
		r.warned = true
		cfg.Log.Warn("a key or headers that are too large are left out", "topic", r.tap.topic, "partition", r.partition, "offset", k.Offset, "err", err)
	}
	return r.trim(k, out, form), nil
}

// ownHeaders empties the reader's headers, and sets those that the tap makes.
func (r *reader) ownHeaders(k *kgo.Record, form string) map[string]string {
	clear(r.header)
	if form != "" {
		r.header[brokermsg.HeaderValue] = form
	}
	if form != "" && form != brokermsg.ValueNull && isSingle(k.Value) {
		r.header[brokermsg.HeaderSingle] = "true"
	}
	if r.tap.cfg.Files {
		r.header[stream.HeaderRecord] = stream.RecordFile
	}
	if r.tap.cfg.Meta {
		r.beginMessages()
		r.messages = brokermsg.Metadata{Offset: k.Offset, Time: k.Timestamp}.AppendEntry(r.messages)
		r.header[brokermsg.HeaderMessages] = string(r.messages)
	}
	if r.tap.cfg.Origin {
		r.header["host"], r.header["line"] = r.tap.cfg.Brokers[0], strconv.FormatInt(k.Offset, 10)
		r.header["path"] = r.tap.topic + "/" + strconv.Itoa(int(r.partition))
	}
	return r.header
}

// add sets a header of the Kafka record, unless the name is the tap's. Of two with one name, the later counts, as with Java's lastHeader.
func (r *reader) add(h kgo.RecordHeader) {
	if !steers(h.Key) && !(r.tap.cfg.Origin && (h.Key == "host" || h.Key == "path" || h.Key == "line")) {
		r.header[h.Key] = string(h.Value)
	}
}

// trim leaves out a key that is too large, and each header for which there is no room after those before it.
func (r *reader) trim(k *kgo.Record, out stream.Out, form string) stream.Out {
	if (&wire.Record{Key: out.Key}).Check() != nil {
		out.Key = nil
	}
	out.Header = r.ownHeaders(k, form)
	for _, h := range k.Headers {
		if r.add(h); (&wire.Record{Header: out.Header}).Check() != nil {
			delete(out.Header, h.Key)
		}
	}
	return out
}
