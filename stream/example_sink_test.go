package stream_test

import (
	"context"
	"fmt"

	"weir/stream"
)

// printer is a sink that does not store its deduplication state, so it may print a record again after a restart.
type printer struct{}

func (printer) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

func (printer) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for _, r := range rs {
		fmt.Printf("%s\n", r.Body)
	}
	return nil
}

func (printer) Close() error { return nil }

func ExampleSink() {
	fmt.Println(run(words{"one", "two"}, passThrough, printer{}))
	// Unordered output:
	// one
	// two
	// <nil>
}
