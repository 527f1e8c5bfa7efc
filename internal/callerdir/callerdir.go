// Package callerdir defines what the caller node stores in a data directory. The caller is the temporary node that
// "weir run --join" starts on the user's machine. It stores neither a Raft log nor an identity, because each run may
// join a different cluster.
package callerdir

import "path/filepath"

const (
	// NodeName stands in for the caller's node ID wherever a name must be the same in every run: it names the caller's
	// subdirectory, appears in partition names, and is the value of {node} in file names.
	NodeName = "caller"
	// PositionsDirName names the directory, within the caller's own, that has one file of tap positions per pipeline.
	PositionsDirName = "positions"
)

// Dir describes the caller's directory during one run. The zero value means that nothing is stored.
type Dir struct {
	Path string
	// Pipeline is the pipeline's name in the pipeline file.
	Pipeline string
	// Pass is the per-run name of the pipeline: the name under which the cluster runs it this time. A rerun gets a suffix,
	// as in "etl~2". Record IDs derive from the name without the suffix, so they are the same in every run.
	Pass string
}

// PositionsFile returns the path of the file that holds the positions of the taps, or "" if nothing is stored.
func (d Dir) PositionsFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, PositionsDirName, d.Pipeline+".json")
}
