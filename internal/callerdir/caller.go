// Package callerdir describes what the node of weir run --join keeps in a data directory. That node has no log and no identity there, since
// each run may join another cluster.
package callerdir

import "path/filepath"

const (
	// NodeName is the name of its folder. It also stands for the node in the names of partitions, and for {node} in those of files.
	NodeName = "caller"
	// PositionsDirName is the folder within that one which has a file for each pipeline.
	PositionsDirName = "positions"
)

// Dir is the folder of a caller in one run. The zero value says that nothing is kept.
type Dir struct {
	Path     string
	Pipeline string // The file gives the pipeline this name.
	Pass     string // The cluster has it under this name. Its topology.FirstPass is the same in each run, and so are the IDs of records.
}

// PositionsFile returns the path of the file with the positions of the taps, or "".
func (d Dir) PositionsFile() string {
	if d.Path == "" {
		return ""
	}
	return filepath.Join(d.Path, PositionsDirName, d.Pipeline+".json")
}
