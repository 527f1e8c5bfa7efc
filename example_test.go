package weir_test

import (
	"bytes"
	"context"
	"log"
	"strings"

	"weir"
)

func Example() {
	upper := func(_ context.Context, line []byte, emit func([]byte)) error {
		emit(bytes.ToUpper(line))
		return nil
	}
	p := weir.Pipeline{
		Graph: "stdin -> upper -> stdout",
		Funcs: weir.Funcs{"upper": weir.Lines(upper)},
		Stdin: strings.NewReader("moves\nrecords\n"),
	}
	if err := p.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// MOVES
	// RECORDS
}
