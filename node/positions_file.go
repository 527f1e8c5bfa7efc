package node

import (
	"os"

	"weir/internal/cluster/callerdir"
)

// positionsDir returns the directory whose positions file the node proposes before its roles start. That is its data
// directory if a run has put the positions of another subcommand there, and otherwise c.Caller.
func (c Config) positionsDir() callerdir.Dir {
	for _, p := range c.Pipelines {
		dir := callerdir.Dir{Path: c.DataDir, Pipeline: p.Name, Pass: p.Name}
		if _, err := os.Lstat(dir.PositionsFile()); err == nil {
			return dir
		}
	}
	return c.Caller
}
