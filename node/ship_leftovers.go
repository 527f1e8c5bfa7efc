package node

// A script that writes its results to a relative path works in a local run. When it is shipped, the results end up in a
// working copy on another node, where nobody looks for them. Package ship keeps such files. This file tells the user: a
// node logs where it keeps them, and the subcommand that shipped the program fetches that at the end of its run.

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/project"
	"weir/internal/ship"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

const (
	// leftoversTimeout is how long a node may take to search its working copies. It allows for millions of files.
	leftoversTimeout = 30 * time.Second
	leftoversRemedy  = "write results to $WEIR_OUTPUT in a role with output: files, or to an absolute path, and other files to $TMPDIR"
)

// builtFiles implements ship.Config.BuiltFiles. Those are the outputs of a project's build, and weir's records of them.
func builtFiles(dir string) []string {
	_, installed := project.ReadInstallation(dir)
	reserved, _ := fs.Glob(os.DirFS(dir), project.ReservedPrefix+"*") // The pattern is valid.
	return slices.AppendSeq(reserved, maps.Keys(installed))
}

// watchWorkDir registers a new working copy. It returns a function that reports the files written there, and calls release.
func (sh *shipManager) watchWorkDir(pipeline, dir string, release func()) func() {
	sh.warnings.workDirs.Store(dir, pipeline)
	return func() {
		if written := sh.store.FindWritten(dir); written.Files > 0 {
			sh.log.Warn("a program wrote files into its working directory, which this node has moved", "pipeline", pipeline,
				"files", written.Files, "first", written.First, "to", written.KeptDir, "remedy", leftoversRemedy)
			if buffer := sh.warnings.bufferOf(pipeline); buffer != nil {
				buffer.written.Store(&written)
			}
		}
		sh.warnings.workDirs.Delete(dir)
		release()
	}
}

// handleLeftovers serves the peer call of CheckWorkDirs. It covers the working copies that were released, too.
func (sh *shipManager) handleLeftovers(_ context.Context, req api.Place) (ship.Written, error) {
	for dir, pipeline := range sh.warnings.workDirs.Range {
		if pipeline != req.Pipeline {
			continue
		}
		if written := sh.store.FindWritten(dir.(string)); written.Files > 0 {
			return written, nil
		}
	}
	if buffer := sh.warnings.bufferOf(req.Pipeline); buffer != nil {
		return *cmp.Or(buffer.written.Load(), new(ship.Written)), nil
	}
	return ship.Written{}, nil
}

// CheckWorkDirs returns an error if a pipeline's shipped programs have left files in their working directories on nodes.
// Call it at the end of a run.
func (n *Node) CheckWorkDirs(ctx context.Context, pipeline string, nodes []topology.NodeID) error {
	// A node that does not respond still keeps the files, and warns in its own log.
	byNode, _ := peers.AskAll[ship.Written](ctx, n.peers, nodes, "ship/leftovers", api.Place{Pipeline: pipeline}, leftoversTimeout)
	var first string
	var places []string
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		if written := byNode[id]; written.Files > 0 {
			first = cmp.Or(first, written.First)
			places = append(places, fmt.Sprintf("  node %s keeps %s in %s", id, api.Plural(written.Files, "file"), written.KeptDir))
		}
	}
	if len(places) == 0 {
		return nil
	}
	return exitcode.Errorf(exitcode.Config, "a program wrote files such as %q into its working directory, which is not on this machine: %s\n%s",
		first, leftoversRemedy, strings.Join(places, "\n"))
}
