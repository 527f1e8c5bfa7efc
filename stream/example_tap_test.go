package stream_test

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"weir/stream"
)

// words is a tap with one partition, which can be reread from any position.
type words []string

func (w words) Partitions(context.Context) ([]string, error) { return []string{"words"}, nil }

func (w words) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	if after == nil {
		return &wordReader{words: w}, nil
	}
	at, err := strconv.Atoi(string(after))
	return &wordReader{words: w, at: at}, err
}

type wordReader struct {
	words words
	at    int
}

func (r *wordReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == len(r.words) {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	return stream.Out{Body: []byte(r.words[r.at-1])}, stream.Position(strconv.Itoa(r.at)), nil
}

func (r *wordReader) Done(stream.Position, error) {} // commit the offset here, if the input stores one
func (r *wordReader) Close() error                { return nil }

func ExampleTap() {
	fmt.Println(run(words{"one", "two"}, passThrough, printer{}))
	// Unordered output:
	// one
	// two
	// <nil>
}
