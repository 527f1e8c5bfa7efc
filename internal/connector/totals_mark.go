package connector

import "path/filepath"

// A role that computes one result from its entire input stores a mark, from which the next run learns whether new lines can
// still be a part of that result. Releases up to 0.12.0 stored none.
const (
	// TotalsCollecting is the mark of a role whose input has never ended.
	TotalsCollecting = "collecting"
	// TotalsEmitting is durable before the role closes its input, and so before its first total leaves. Only a reset removes it.
	TotalsEmitting = "emitting"
)

// TotalsMarkPath returns the file that has a role's mark, in the data directory of a node.
func TotalsMarkPath(nodeDir, pipeline, role string) string {
	return filepath.Join(nodeDir, ReadHistories.Name, pipeline, role, "totals")
}
