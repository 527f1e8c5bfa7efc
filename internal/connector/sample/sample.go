// Package sample is a minimal connector, meant to be copied. It is not registered in package kinds: a test registers
// it, to show that a connector needs no other changes. It starts no goroutines.
package sample

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"slices"
	"strconv"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// TapKind declares a tap that reads a file which fits in memory and never changes.
var TapKind = connector.Tap[string]{
	Name: "sample",
	Doc:  "The small file to read.",
	Type: configkey.Path,
	Traits: func(string, connector.TapOptions) connector.TapTraits {
		// The tap can resume from a position, always gives a line the same ID, and emits its lines in order. With Messages it
		// declares that its input is like that of a message broker: each line is a record of its own, never part of a block.
		return connector.TapTraits{Resumes: true, StableIDs: true, Ordered: true, Messages: true}
	},
	Open: func(path string, _ connector.TapEnv) (stream.Tap, error) {
		text, err := os.ReadFile(path)
		return &tap{lines: slices.Collect(bytes.Lines(text))}, err
	},
}

// SinkKind declares a sink that sends each batch over a new TCP connection. The server responds with one byte once it
// has stored the batch.
var SinkKind = connector.Sink[string]{
	Name: "sample",
	Doc:  "The HOST:PORT that gets the lines.",
	Type: configkey.ExpandedText,
	Traits: func(string, connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Stores: connector.StoresText, Repeats: connector.DuplicatesAfterAnyFailure}
	},
	Open: func(addr string, _ connector.SinkEnv) (stream.Sink, error) { return sink{addr}, nil },
}

type tap struct{ lines [][]byte }

// Partitions reports a single partition, so one node reads the entire file.
func (*tap) Partitions(context.Context) ([]string, error) { return []string{"lines"}, nil }

func (t *tap) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	n, err := parsePosition(after)
	return &reader{lines: t.lines, next: n}, err
}

// Lag reports how much of the input is not acked yet. The method is optional, and makes the tap a stream.LagTap.
func (t *tap) Lag(_ context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	n, err := parsePosition(acked)
	// Behind is the number of lines that are not acked yet.
	return stream.Lag{Unit: stream.LagEntries, Behind: int64(len(t.lines) - n), Total: int64(len(t.lines))}, err
}

// parsePosition returns the number of lines before a position. A position is that number in decimal, or is empty at the
// start of the input, which the "0" prefix turns into a valid number.
func parsePosition(pos stream.Position) (int, error) { return strconv.Atoi("0" + string(pos)) }

type reader struct {
	lines [][]byte
	next  int
}

// Next returns the content of the next record, and the position after it.
func (r *reader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.next >= len(r.lines) {
		return stream.Out{}, nil, io.EOF
	}
	body := bytes.TrimSuffix(r.lines[r.next], []byte("\n"))
	r.next++
	return stream.Out{Body: body}, stream.Position(strconv.Itoa(r.next)), nil
}

// Done is called when the record that ends at a position is acked or has become a dead letter. This tap needs no action.
func (*reader) Done(stream.Position, error) {}

func (*reader) Close() error { return nil }

type sink struct{ addr string }

// Load returns the dedup set that the sink has stored for a source. This sink stores none, and so may write duplicates.
func (sink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write sends the records to the server. It ignores the stream.Seen, which is the update to the dedup set.
func (s sink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	var text []byte
	for _, r := range records {
		text = append(append(text, r.Body...), '\n')
	}
	if err := s.send(ctx, text); err != nil {
		return stream.Retry(0, err) // The failure is transient. With a delay of 0, weir chooses when to retry.
	}
	return nil
}

func (s sink) send(ctx context.Context, text []byte) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", s.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err := c.Write(text); err != nil {
		return err
	}
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1))
	return err
}

func (sink) Close() error { return nil }
