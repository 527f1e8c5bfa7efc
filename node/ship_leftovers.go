package node

// Shipped programs run in a working copy that is deleted with their pipeline. A script that writes its results to a relative
// path works in a local run, and would lose them here without a sign. The node therefore compares the copy with its first
// state: before it deletes the copy, and when the subcommand that shipped it fetches its last warnings.

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/project"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// maxListedFiles bounds the search of a working copy. It is more than a bundle can hold.
const maxListedFiles = 200_000

// leftoverCheck warns of the files that programs have written into one working copy.
type leftoverCheck struct {
	pipeline string
	warn     func() // does its work only once
}

// watchWorkDir records the state of a new working copy. It returns a function that warns of changes, and then calls remove.
func (sh *shipManager) watchWorkDir(pipeline, dir string, remove func()) func() {
	shipped := listFileVersions(dir)
	check := &leftoverCheck{pipeline, sync.OnceFunc(func() {
		written := listFileVersions(dir)
		maps.DeleteFunc(written, func(name string, version fileVersion) bool { return shipped[name] == version })
		if len(written) == 0 {
			return
		}
		log := sh.log
		if buffer := sh.warnings.bufferOf(pipeline); buffer != nil {
			log = buffer.logger(log)
		}
		log.Warn("a program wrote files into its working directory, which this node deletes", "pipeline", pipeline,
			"files", len(written), "first", slices.Min(slices.Collect(maps.Keys(written))),
			"remedy", "write to $WEIR_OUTPUT in a role with output: files, or to an absolute path")
	})}
	sh.warnings.leftoverChecks.Store(check, nil)
	return func() {
		check.warn()
		sh.warnings.leftoverChecks.Delete(check)
		remove()
	}
}

type fileVersion struct{ size, modTimeNanos int64 }

// listFileVersions returns the readable files below dir by their relative paths, without Python's cache of bytecode and
// the outputs of a project's build.
func listFileVersions(dir string) map[string]fileVersion {
	files, isBuilt := make(map[string]fileVersion), make(map[string]bool)
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // The callback returns no error.
		switch isOurs := isBuilt[name] || strings.HasPrefix(filepath.Base(name), project.ReservedPrefix); {
		case len(files) == maxListedFiles:
			return fs.SkipAll
		case err != nil, entry.Name() == "__pycache__", entry.IsDir() && isOurs:
			return fs.SkipDir
		case isOurs:
			return nil
		case entry.IsDir():
			_, installed := project.ReadInstallation(filepath.Join(dir, name))
			for output := range installed {
				isBuilt[filepath.Join(name, output)] = true
			}
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() {
			files[name] = fileVersion{info.Size(), info.ModTime().UnixNano()}
		}
		return nil
	})
	return files
}

// handleLeftovers serves the peer call of CheckWorkDirs.
func (sh *shipManager) handleLeftovers(_ context.Context, req api.Place) (struct{}, error) {
	for key := range sh.warnings.leftoverChecks.Range {
		if check := key.(*leftoverCheck); check.pipeline == req.Pipeline {
			check.warn()
		}
	}
	return struct{}{}, nil
}

// CheckWorkDirs has nodes warn of the files that a pipeline's shipped programs have left in their working directories. Call
// it at the end of a run, before the last LogWarnings.
func (n *Node) CheckWorkDirs(ctx context.Context, pipeline string, nodes []topology.NodeID) {
	// A node that does not respond still warns in its own log.
	_, _ = peers.AskAll[struct{}](ctx, n.peers, nodes, "ship/leftovers", api.Place{Pipeline: pipeline}, warningsTimeout+n.slack.extraWait())
}
