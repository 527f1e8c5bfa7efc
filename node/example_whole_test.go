package node_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"weir/node"
	"weir/node/sink"
	"weir/node/tap"
	"weir/node/whole"
	"weir/topology"
)

// last prints the last line of the input.
func last(_ context.Context, stdin, stdout *os.File) error {
	lines, line := bufio.NewScanner(stdin), ""
	for lines.Scan() {
		line = lines.Text()
	}
	fmt.Fprintln(stdout, line)
	return lines.Err()
}

// A role in Go that needs its whole input has the two halves that whole.New makes.
func Example_wholeInput() {
	results, lines, err := whole.New(whole.Config{Node: "example", Run: last})
	if err != nil {
		fmt.Println(err)
		return
	}
	input, _ := tap.Stdin(strings.NewReader("one\ntwo\nthree\n"), tap.Config{}) // fails only for a file
	graph, _ := topology.Parse("input -> last -> output")
	ctx, cancel := context.WithCancel(context.Background())
	n, err := node.New(node.Config{
		Listen: "127.0.0.1:0", Voters: 1,
		Roles: []node.Role{
			{Name: "input", Tap: input},
			{Name: "last", Tap: results, Sink: lines},
			{Name: "output", Sink: sink.Func(func(_ map[string]string, line []byte) {
				fmt.Printf("%s\n", line)
				cancel() // it is the only result
			})},
		},
		Pipelines: []topology.Pipeline{{Name: "example", Graph: graph, Roles: []topology.Role{
			{Name: "input", Kind: topology.KindTap}, {Name: "last", Kind: topology.KindWhole, Nodes: 1}, {Name: "output", Kind: topology.KindSink},
		}}},
	})
	if err == nil {
		_ = n.Run(ctx) // until cancel
	}
	// Output: three
}
