package reasoncode

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxQuotedReasons limits the length of DescribeUnstartable's message in a large cluster.
const maxQuotedReasons = 8

// DescribeUnstartable returns the message for a role that none of its nodes can start. reasons has the error of each node.
// Nodes with the same error share one quotation.
func DescribeUnstartable(role string, reasons map[string]string) string {
	var distinct []string
	nodesWith := make(map[string][]string)
	for _, node := range slices.Sorted(maps.Keys(reasons)) {
		reason := strings.TrimPrefix(reasons[node], "role "+role+": ")
		if nodesWith[reason] == nil {
			distinct = append(distinct, reason)
		}
		nodesWith[reason] = append(nodesWith[reason], node)
	}
	var parts []string
	for _, reason := range distinct[:min(len(distinct), maxQuotedReasons)] {
		nodes := nodesWith[reason][0]
		if others := len(nodesWith[reason]) - 1; others == 1 {
			nodes += " and " + nodesWith[reason][1]
		} else if others > 1 {
			nodes += fmt.Sprintf(" and %d other nodes", others)
		}
		parts = append(parts, "on "+nodes+": "+reason)
	}
	return "no node can start role " + role + ": " + strings.Join(parts, "; ")
}
