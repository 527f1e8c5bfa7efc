package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/run/ssh"
)

// formatHostCalls returns the lines of a run's summary that show how the hosts of --on have shared the work. A host that
// has returned after a loss has had several nodes.
func formatHostCalls(nodeCalls map[string]uint64) string {
	hostCalls := make(map[string]uint64)
	for node, calls := range nodeCalls {
		hostCalls[ssh.HostOf(node)] += calls
	}
	var b strings.Builder
	for _, host := range slices.Sorted(maps.Keys(hostCalls)) {
		fmt.Fprintf(&b, "  host   %s: %s\n", host, formatPlural(hostCalls[host], "call"))
	}
	return b.String()
}
