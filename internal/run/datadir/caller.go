package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/cluster/callerdir"
	"weir/internal/failure/exitcode"
	"weir/topology"
)

// A run on a cluster gives its pipeline a name of the form NAME-HASH~NUMBER, which CreateCallerDir explains.
const (
	// maxNamePrefixBytes limits the NAME part, so that the complete name is not too long.
	maxNamePrefixBytes = 32
	// minRunNumber and maxRunNumber bound the NUMBER part. The cluster accepts only numbers that fit into a byte, and a name
	// without a number counts as run 1.
	minRunNumber, maxRunNumber = 2, 255
)

// hasCallerDir reports whether a run on a cluster has used the data directory at path. The command that starts such a
// run takes part in the cluster through a temporary node of its own, the "caller", which stores its files in a
// subdirectory.
func hasCallerDir(path string) bool {
	_, err := os.Lstat(filepath.Join(path, callerdir.NodeName, callerdir.PositionsDirName))
	return err == nil
}

// CreateCallerDir prepares the data directory for a run on a cluster (--join or --on), by creating the caller's
// subdirectory. It also chooses the name under which the cluster knows the pipeline in this run, NAME-HASH~NUMBER, and
// returns it in the field Pass. In that field and in topology.PassName, "pass" means one run of the pipeline.
//
// NAME comes from the pipeline file, and NUMBER is chosen at random for this run. HASH derives from secret, which is
// stored in the data directory. It therefore differs between directories, but is the same in all runs from one
// directory. Record IDs depend on NAME-HASH but not on NUMBER, so they too are the same in all those runs.
func (d *Dir) CreateCallerDir(secret []byte) (callerdir.Dir, error) {
	if d.Path == "" {
		return callerdir.Dir{}, nil
	}
	name := d.plan.File().Pipeline.Name
	sum := sha256.Sum256(fmt.Appendf(nil, "caller %s %x", name, secret))
	stableName := fmt.Sprintf("%s-%x", name[:min(len(name), maxNamePrefixBytes)], sum[:5])
	runName := topology.PassName(stableName, minRunNumber+rand.IntN(maxRunNumber-minRunNumber+1))
	path := filepath.Join(d.Path, callerdir.NodeName)
	err := os.MkdirAll(filepath.Join(path, callerdir.PositionsDirName), 0o700)
	if err == nil {
		err = errors.Join(atomicfile.SyncDir(path), atomicfile.SyncDir(d.Path))
	}
	if err != nil {
		return callerdir.Dir{}, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return callerdir.Dir{Path: path, Pipeline: name, Pass: runName}, nil
}
