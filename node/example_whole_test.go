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

// printLastLine prints the last line of the input.
func printLastLine(_ context.Context, stdin, stdout *os.File) error {
	lines, line := bufio.NewScanner(stdin), ""
	for lines.Scan() {
		line = lines.Text()
	}
	fmt.Fprintln(stdout, line)
	return lines.Err()
}

// A Go role that needs its entire input consists of the two halves that whole.New returns: a sink that stores the
// input, and a tap that emits the result.
func Example_wholeInput() {
	results, lines, err := whole.New(whole.Config{Node: "example", Run: printLastLine})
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
				cancel() // there is only one result
			})},
		},
		Pipelines: []topology.Pipeline{{Name: "example", Graph: graph, Roles: []topology.Role{
			{Name: "input", Kind: topology.KindTap}, {Name: "last", Kind: topology.KindWhole, Nodes: 1}, {Name: "output", Kind: topology.KindSink},
		}}},
	})
	if err == nil {
		_ = n.Run(ctx) // runs until cancel
	}
	// Output: three
}
