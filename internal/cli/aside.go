package cli

import (
	"cmp"
	"fmt"
	"io"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeAside writes a line for each role of a pipeline that has set items aside. The taps are sorted by role.
func writeAside(w io.Writer, prefix string, p api.Pipeline) {
	var sum api.Tap
	for i, t := range p.Taps {
		sum.SetAside += t.SetAside
		sum.SetAsideReason = cmp.Or(sum.SetAsideReason, t.SetAsideReason)
		if i+1 < len(p.Taps) && p.Taps[i+1].Role == t.Role {
			continue
		}
		if sum.SetAside > 0 {
			fmt.Fprintf(w, "%s%s/%s: %s set aside, such as: %s\n",
				prefix, p.Name, t.Role, plural(sum.SetAside, "item"), terminal.Printable(sum.SetAsideReason))
		}
		sum = api.Tap{}
	}
}
