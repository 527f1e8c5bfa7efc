package store

import (
	"context"

	"weir/stream"
)

// FuncSink returns a sink that calls fn for each record, from a single goroutine. header and body are valid only during the
// call.
func FuncSink(fn func(header map[string]string, body []byte)) stream.Sink { return funcSink{fn: fn} }

// DeadLetterSink returns a sink for an edge that starts at a role's "dead" port. It calls fn for each dead letter, from a
// single goroutine, with the role that could not handle the record and the reason. body is valid only during the call.
func DeadLetterSink(fn func(role, reason string, body []byte)) stream.Sink {
	return FuncSink(func(header map[string]string, body []byte) {
		fn(header[stream.HeaderRole], header[stream.HeaderReason], body)
	})
}

// funcSink is the sink that FuncSink returns. It stores no dedup set between runs.
type funcSink struct {
	NoDedup
	fn func(header map[string]string, body []byte)
}

func (s funcSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for i := range rs {
		s.fn(rs[i].Header, rs[i].Body)
	}
	return nil
}

func (funcSink) Close() error { return nil }
