package datadir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"weir/internal/base/caller"
	"weir/internal/base/exit"
	"weir/internal/base/wholefile"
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
	_, err := os.Lstat(filepath.Join(path, caller.Node, caller.Positions))
	return err == nil
}

// Caller makes the folder for a run on a cluster. The directory's secret tells its pipeline from those of other directories.
func (d *Dir) Caller(secret []byte) (caller.Dir, error) {
	if d.Path == "" {
		return caller.Dir{}, nil
	}
	name := d.plan.File().Pipeline.Name
	sum := sha256.Sum256(fmt.Appendf(nil, "caller %s %x", name, secret))
	lasting := fmt.Sprintf("%s-%x", name[:min(len(name), callerNameMax)], sum[:5])
	pass := topology.PassName(lasting, passMin+rand.IntN(passMax-passMin+1))
	path := filepath.Join(d.Path, caller.Node)
	err := os.MkdirAll(filepath.Join(path, caller.Positions), 0o700)
	if err == nil {
		err = errors.Join(wholefile.SyncDir(path), wholefile.SyncDir(d.Path))
	}
	if err != nil {
		return caller.Dir{}, exit.Errorf(exit.Disk, "--data-dir: %w", err)
	}
	return caller.Dir{Path: path, Pipeline: name, Pass: pass}, nil
}
