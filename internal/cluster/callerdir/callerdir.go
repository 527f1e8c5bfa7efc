// Package callerdir defines what the caller node stores in a data directory. The caller is the temporary node that
// "weir run --join" starts on the user's machine. Unlike other nodes, it stores neither a Raft log nor its node ID and
// cluster, because each run may join a different cluster.
package callerdir

import "path/filepath"

const (
	// NodeName is used instead of the caller's node ID, which differs from run to run, wherever a name must stay the same.
	// It names the caller's subdirectory, appears in partition names, and replaces the placeholder {node} in file names.
	NodeName = "caller"
	// PositionsDirName names the directory, within the caller's own, that has one file of tap positions per pipeline.
	PositionsDirName = "positions"
)

// Dir describes the caller's directory during one run. The zero value means that nothing is stored.
type Dir struct {
	Path string // the caller's subdirectory of the data directory
	// Pipeline is the pipeline's name in the pipeline file.
	Pipeline string
	// Pass is the name under which the cluster runs the pipeline this time, and has nothing to do with a pass over files.
	// It ends with a number that is chosen for each run, such as "~2". Record IDs derive from the name without that suffix,
	// so they are the same in every run.
	Pass string
}

// PositionsFile returns the path of the file that holds the positions of the taps, or "" if nothing is stored.
func (d Dir) PositionsFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, PositionsDirName, d.Pipeline+".json")
}
