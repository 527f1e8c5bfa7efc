package cli

import (
	"encoding/hex"
	"io"
	"os"
	"path/filepath"

	"weir/internal/base/exit"
	"weir/internal/base/wholefile"
	"weir/internal/run/supervisor"
)

// The data dir of `run` and of `up` holds the file "secret", and a directory for each node.

// checkOwner refuses a data dir that another verb has made. What a tap has read is noted under the name of its node, so other nodes
// would read it all again.
func checkOwner(dir string, plan []supervisor.Node) error {
	if dir == "" {
		return nil
	}
	hasNode := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name, "node.json"))
		return err == nil
	}
	isRun, owner := len(plan) == 1 && plan[0].ID == runNode, ""
	entries, _ := os.ReadDir(dir) // making the secret tells what is wrong with the directory
	for _, e := range entries {
		switch {
		case e.Name() == "node.json", e.Name() == "log.restore": // weir cluster restore leaves the second one
			owner = "start"
		case !hasNode(e.Name()), isRun == (e.Name() == runNode):
		case isRun:
			owner = "up"
		default:
			owner = "run"
		}
	}
	if owner != "" {
		return exit.Errorf(exit.Config, "data dir %s belongs to weir %s: go on with that command, or choose another directory", dir, owner)
	}
	return nil
}

// secret is that of the run's cluster, kept beside its data dirs, if there are any.
func (cfg *runConfig) secret(stderr io.Writer) ([]byte, error) {
	if cfg.DataDir == "" {
		return newSecret(), nil
	}
	path := filepath.Join(cfg.DataDir, "secret")
	_, err := os.Lstat(path)
	if cfg.again = err == nil; !cfg.again {
		if err := writeSecret(path); err != nil {
			return nil, exit.Errorf(exit.Disk, "--data-dir: %w", err)
		}
	}
	return findSecret("", path, stderr)
}

// writeSecret makes the file of a new secret. The file appears whole or not at all, and never replaces that of another process.
func writeSecret(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return wholefile.Create(path, []byte(hex.EncodeToString(newSecret())+"\n"))
}
