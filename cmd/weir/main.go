// Command weir moves records through a graph of programs, on one machine or many.
//
//	go install ./cmd/weir
package main

import "weir/internal/cli"

func main() { cli.Main() }
