package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeReleases adds a line to "weir status" for each release that a running node has.
func writeReleases(b *strings.Builder, nodes []api.Node) {
	byRelease := make(map[string][]string)
	for _, n := range nodes {
		if n.State != "dead" && n.State != "left" {
			byRelease[n.Version] = append(byRelease[n.Version], n.ID)
		}
	}
	for _, release := range slices.Sorted(maps.Keys(byRelease)) {
		where := "all nodes"
		if len(byRelease) > 1 {
			where = strings.Join(byRelease[release], ", ")
		}
		if release != "" { // The release is unknown until gossip has seen the node.
			fmt.Fprintf(b, "weir %s on %s\n", terminal.Sanitize(release), where)
		}
	}
}
