// Package sink holds the places where records end: a file, standard output, a table of Postgres or
// SQLite, a stream of Redis, objects in S3, an HTTP endpoint, nothing; one file each. (A program as a sink is of
// package worker.) A record of text is written as its body and a newline, or line by line.
//
//	[]Record ──Write──> body \n body \n … ──> fsync ──> nil: the records are acked
//	         ──Write──> rows (id, line, body) ──> commit ──> nil
//
// Each sink says what its ack means. A store that is away, full or busy is a stream.Retry. A record that the store refuses is a
// stream.Poison. Any other error is a *stream.ConfigError of one sentence.
//
// A file named .gz or .zst is packed, each part by itself. A series is files that follow each other by size or time.
//
// A record may come twice. A file has it once, also after kill -9 or a power cut, since a second file beside it (journal.go)
// keeps what it has seen; both are durable before Write returns. A table has the record's ID as its key. A stream of Redis has
// what it has seen beside it. A pipe, a terminal and standard output know nothing of earlier processes, and an HTTP endpoint gets
// the record again under the same key.
//
// The package never retries, and starts a goroutine only for a Write, which waits for it; the drivers
// of servers have their own, which end with Close. So does the timer of a series.
package sink

import (
	"bytes"
	"context"

	"weir/stream"
)

// Sizes of a sink's buffer, in bytes.
const (
	// gatherBytes is what is gathered for one write(2): two of a tap's largest blocks, so
	// that the cost of the call does not show.
	gatherBytes = 1 << 20
	// bufferKeepMax is the largest buffer that is kept for the next Write: ordinary records
	// grow it to this.
	bufferKeepMax = 4 * gatherBytes
)

// appendText appends a record as text: its body and a newline. A whole file that ends with a newline gets no second one,
// and a record with HeaderUnended gets none.
func appendText(b []byte, r *stream.Record) []byte {
	b = append(b, r.Body...)
	if r.IsFile() && (len(r.Body) == 0 || bytes.HasSuffix(r.Body, newline)) || r.Header != nil && r.Header[HeaderUnended] != "" {
		return b
	}
	return append(b, '\n')
}

// unseen is the part of a sink that does not remember what it has seen.
type unseen struct{}

func (unseen) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Discard is a sink that forgets each record.
func Discard() stream.Sink { return discard{} }

type discard struct{ unseen }

func (discard) Write(context.Context, []stream.Record, stream.Seen) error { return nil }

func (discard) Close() error { return nil }

// HeaderUnended marks a record behind which a file and a Writer put no newline: the end of an output that has none, or a piece of one
// that is not lines.
const HeaderUnended = "weir-unended"

// Unended returns the header of such a record.
func Unended() map[string]string { return map[string]string{HeaderUnended: "1"} }

// Func is a sink that calls do for each record. Header and body are lent. One goroutine calls do.
func Func(do func(header map[string]string, body []byte)) stream.Sink { return function{do: do} }

// DeadLetters is a sink for an edge that begins at the port dead. It calls do for each record, with the role that could not handle
// the record and the reason. The body is lent. One goroutine calls do.
func DeadLetters(do func(role, reason string, body []byte)) stream.Sink {
	return Func(func(header map[string]string, body []byte) {
		do(header[stream.HeaderRole], header[stream.HeaderReason], body)
	})
}

type function struct {
	unseen
	do func(header map[string]string, body []byte)
}

func (f function) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for i := range rs {
		f.do(rs[i].Header, rs[i].Body)
	}
	return nil
}

func (function) Close() error { return nil }
