package datadir

import (
	"os"
	"path/filepath"

	"weir/internal/breaker"
)

// prepareBreakerStates passes what the circuit breakers of an unfinished run have learned to all nodes, and returns the
// number of records that were found to be bad. After a finished run it deletes that state.
func (d *Dir) prepareBreakerStates(isResumed bool) (suspects int) {
	nodes := d.NodeIDs()
	for _, role := range d.plan.Roles() {
		var paths []string
		for _, node := range nodes {
			paths = append(paths, breaker.StatePath(filepath.Join(d.Path, node), d.plan.Pipeline().Name, role))
		}
		if isResumed {
			suspects += breaker.MergeStateFiles(paths)
			continue
		}
		for _, path := range paths {
			_ = os.Remove(path) // Usually there is no file.
		}
	}
	return suspects
}
