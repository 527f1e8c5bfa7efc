package node

// An output is stale if only an earlier version of its input file has made it. A long-running pipeline has no summary to
// name those, and each of its nodes has its own table of files. So when a tap has finished an edited file, its node
// requests the outputs of that file from all nodes, and logs the stale ones.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/filetable"
	"weir/node/internal/peers"
)

const (
	fileOutputsCall = "file-outputs"
	// fileOutputsTimeout allows for the scan of a full table.
	fileOutputsTimeout = 10 * time.Second
)

type fileOutputsRequest struct {
	Pipeline string
	Inputs   map[string]bool // a set of paths
}

// reportStaleOutputs follows the edited files of a tap until ctx is done.
func (n *Node) reportStaleOutputs(ctx context.Context, tap Role) {
	table, role := tap.FileTable, tap.Name[strings.LastIndexByte(tap.Name, '/')+1:]
	unfinished := make(map[string]bool)
	for wait.Sleep(ctx, fileTablePollInterval) == nil {
		for range len(table.Edited) {
			unfinished[<-table.Edited] = true
		}
		if len(unfinished) == 0 {
			continue
		}
		finished := make(map[string]bool)
		_ = table.View(func(tx *filetable.Tx) { // The tap reports a damaged table.
			for path := range unfinished {
				if tx.Input(role, path).Status != filetable.Sent {
					finished[path] = true
					delete(unfinished, path)
				}
			}
		})
		if len(finished) == 0 {
			continue
		}
		outputs := n.collectOutputs(ctx, fileOutputsRequest{table.Pipeline, finished})
		var stale []filetable.Output
		_ = table.View(func(tx *filetable.Tx) {
			stale = slices.DeleteFunc(outputs, func(out filetable.Output) bool { return !tx.IsStale(role, out) })
		})
		for _, out := range stale {
			n.log.Warn("an output is stale: only an earlier version of its input has made it",
				"pipeline", table.Pipeline, "output", out.Location, "input", out.Source)
		}
	}
}

// collectOutputs returns the newest output at each location, since the nodes of a sink may replace each other's.
func (n *Node) collectOutputs(ctx context.Context, req fileOutputsRequest) []filetable.Output {
	byNode, _ := peers.AskAll[[]filetable.Output](ctx, n.peers, n.peers.Roster(), fileOutputsCall, req, fileOutputsTimeout)
	outputs := slices.Concat(slices.Collect(maps.Values(byNode))...)
	slices.SortFunc(outputs, func(a, b filetable.Output) int {
		return cmp.Or(strings.Compare(a.Location, b.Location), cmp.Compare(b.ReadAt, a.ReadAt))
	})
	return slices.CompactFunc(outputs, func(a, b filetable.Output) bool { return a.Location == b.Location })
}

// handleFileOutputs returns the existing outputs that this node has made from some inputs.
func (n *Node) handleFileOutputs(_ context.Context, req fileOutputsRequest) (outputs []filetable.Output, err error) {
	hasTable := func(r Role) bool { return r.FileTable != nil && r.FileTable.Pipeline == req.Pipeline }
	if i := slices.IndexFunc(n.cfg.Roles, hasTable); i >= 0 { // The roles of a pipeline share one file.
		err = n.cfg.Roles[i].FileTable.View(func(tx *filetable.Tx) {
			outputs = tx.AllOutputs(func(out filetable.Output) bool { return req.Inputs[out.Source] && !filetable.IsGone(out.Location) })
		})
	}
	return outputs, err
}
