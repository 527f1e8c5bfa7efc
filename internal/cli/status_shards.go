package cli

import (
	"cmp"
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeShards writes the table of "weir status" that shows where the state of stateful roles is stored. Each shard has
// an owner and a backup replica, and may be being copied to a further node.
func writeShards(b *strings.Builder, pipelines []api.Pipeline) {
	t := terminal.NewTable("STATE OF", "OWNER", "COPY ON", "COPYING TO")
	for _, p := range pipelines {
		for _, sh := range p.Shards {
			t.AddRow(fmt.Sprintf("%s/%s %s", p.Name, sh.Role, sh.Partition), cmp.Or(sh.Owner, "-"), cmp.Or(sh.Backup, "-"), cmp.Or(sh.Candidate, "-"))
		}
	}
	writeTable(b, t)
	for _, p := range pipelines {
		writeUnreplicatedWarnings(b, p.Name, p.NoCopy)
	}
}

// writeUnreplicatedWarnings writes a pipeline's warnings about state that has no backup replica.
func writeUnreplicatedWarnings(b *strings.Builder, pipeline string, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintf(b, "%s: %s\n", pipeline, terminal.Sanitize(warning))
	}
}
