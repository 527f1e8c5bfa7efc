// Command library uses weir as a library: a function in Go gets each line of standard input.
// Try it with: seq 12 | go run ./examples/library
package main

import (
	"context"
	"fmt"
	"log"

	"weir"
)

// length emits the number of bytes of a line, and then the line.
func length(_ context.Context, line []byte, emit func([]byte)) error {
	emit(fmt.Appendf(nil, "%d %s", len(line), line))
	return nil
}

func main() {
	p := weir.Pipeline{Graph: "stdin -> length -> stdout", Funcs: weir.Funcs{"length": weir.Lines(length)}}
	if err := p.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
