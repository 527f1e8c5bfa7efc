package stream_test

import (
	"bytes"
	"context"
	"fmt"

	"weir/stream"
)

func ExampleHandler() {
	// This handler emits one output for each record, and none for an empty record.
	upper := stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error {
		if len(r.Body) == 0 {
			return nil
		}
		return out.Emit(ctx, stream.Out{Body: bytes.ToUpper(r.Body)})
	})
	fmt.Println(run(words{"one", "", "two"}, upper, printer{}))
	// Unordered output:
	// ONE
	// TWO
	// <nil>
}
