package cli

import (
	"fmt"
	"strings"
	"time"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeWrongClocks adds a line to "weir status" for each node whose clock differs from the others.
func writeWrongClocks(b *strings.Builder, nodes []api.Node) {
	for _, n := range nodes {
		offset, direction := time.Duration(n.ClockOffsetMS)*time.Millisecond, "ahead of"
		if offset < 0 {
			direction = "behind"
		}
		if offset != 0 {
			fmt.Fprintf(b, "the clock of %s is %v %s the others: synchronize it\n", terminal.Sanitize(n.ID), offset.Abs(), direction)
		}
	}
}
