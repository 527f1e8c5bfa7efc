package cli

import (
	"cmp"
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeShards shows which nodes have the state of each role.
func writeShards(b *strings.Builder, ps []api.Pipeline) {
	t := terminal.NewTable("STATE OF", "OWNER", "COPY ON", "COPYING TO")
	for _, p := range ps {
		for _, sh := range p.Shards {
			t.AddRow(fmt.Sprintf("%s/%s %s", p.Name, sh.Role, sh.Partition), cmp.Or(sh.Owner, "-"), cmp.Or(sh.Backup, "-"), cmp.Or(sh.Candidate, "-"))
		}
	}
	writeTable(b, t)
	for _, p := range ps {
		writeNoCopy(b, p.Name, p.NoCopy)
	}
}

func writeNoCopy(b *strings.Builder, pipeline string, notes []string) {
	for _, note := range notes {
		fmt.Fprintf(b, "%s: %s\n", pipeline, terminal.Sanitize(note))
	}
}
