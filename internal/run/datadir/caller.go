package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/callerdir"
	"weir/internal/exitcode"
	"weir/topology"
)

const (
	// maxNamePrefixBytes is how much of a pipeline's name goes into its name on a cluster. The hash and the run number
	// need the rest.
	maxNamePrefixBytes = 32
	// minRunNumber and maxRunNumber bound the random number that distinguishes the runs from one data directory on a
	// cluster. topology.PassName appends that number to a name.
	minRunNumber, maxRunNumber = 2, 255
)

// hasCallerDir reports whether a run on a cluster has used the data directory at path. Such a run creates a subdirectory
// for its "caller", the node inside the command that started the run.
func hasCallerDir(path string) bool {
	_, err := os.Lstat(filepath.Join(path, callerdir.NodeName, callerdir.PositionsDirName))
	return err == nil
}

// CreateCallerDir prepares the data directory for a run on a cluster (--join or --on), by creating the caller's
// subdirectory. It also chooses the name under which the cluster knows the pipeline in this run, NAME-HASH~NUMBER. The
// result's field Pass holds that name; here a "pass" is one run of the pipeline.
//
// HASH derives from the directory's secret. It is the same in every run, so record IDs are stable, and it
// distinguishes this pipeline from those of other directories. NUMBER is chosen at random for this run.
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
