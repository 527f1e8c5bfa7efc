package cli

import (
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeCodeVersions adds a line to "weir status" for each role of p that runs a program.
func writeCodeVersions(b *strings.Builder, p api.Pipeline) {
	for _, code := range p.Code {
		text := code.Text
		if len(code.Versions) == 1 {
			text = fmt.Sprintf("role %s runs code %s", code.Role, code.Versions[0].Version)
		}
		fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(text))
	}
}
