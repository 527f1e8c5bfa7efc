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
	// callerNameMax is the most bytes of a pipeline's name that go into its name in a cluster. The hash and the pass need the rest.
	callerNameMax = 32
	// passMin and passMax bound the number of a pass (topology.PassName).
	passMin, passMax = 2, 255
)

// hasCaller reports whether a run on a cluster has used a directory.
func hasCaller(path string) bool {
	_, err := os.Lstat(filepath.Join(path, caller.NodeName, caller.PositionsDirName))
	return err == nil
}

// CreateCallerDir makes the folder for a run on a cluster. The directory's secret tells its pipeline from those of other directories.
func (d *Dir) CreateCallerDir(secret []byte) (caller.Dir, error) {
	if d.Path == "" {
		return caller.Dir{}, nil
	}
	name := d.plan.File().Pipeline.Name
	sum := sha256.Sum256(fmt.Appendf(nil, "caller %s %x", name, secret))
	lasting := fmt.Sprintf("%s-%x", name[:min(len(name), callerNameMax)], sum[:5])
	pass := topology.PassName(lasting, passMin+rand.IntN(passMax-passMin+1))
	path := filepath.Join(d.Path, caller.NodeName)
	err := os.MkdirAll(filepath.Join(path, caller.PositionsDirName), 0o700)
	if err == nil {
		err = errors.Join(atomicfile.SyncDir(path), atomicfile.SyncDir(d.Path))
	}
	if err != nil {
		return caller.Dir{}, exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return caller.Dir{Path: path, Pipeline: name, Pass: pass}, nil
}
