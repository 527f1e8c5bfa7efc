package cli

import (
	"cmp"
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeShards writes the table of "weir status" that shows where the state of stateful roles is stored. It has one row
// for each shard, with the nodes of its owner, of its backup, and of a candidate that is still receiving a copy.
func writeShards(b *strings.Builder, pipelines []api.Pipeline) {
	t := terminal.NewTable("STATE OF", "OWNER", "COPY ON", "COPYING TO")
	for _, p := range pipelines {
		for _, sh := range p.Shards {
			// Partition is the shard's name. A shard's output is read like a partition of a tap.
			t.AddRow(fmt.Sprintf("%s/%s %s", p.Name, sh.Role, sh.Partition), cmp.Or(sh.Owner, "-"), cmp.Or(sh.Backup, "-"), cmp.Or(sh.Candidate, "-"))
		}
	}
	writeTable(b, t)
	for _, p := range pipelines {
		writeUnreplicatedWarnings(b, p.Name, p.NoCopy) // NoCopy holds the warnings.
	}
}

// writeUnreplicatedWarnings writes a pipeline's warnings about state that has no backup replica.
func writeUnreplicatedWarnings(b *strings.Builder, pipeline string, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintf(b, "%s: %s\n", pipeline, terminal.Sanitize(warning))
	}
}
