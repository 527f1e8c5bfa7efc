package node

// When a whole file succeeds, the dead letters of its earlier versions are obsolete. `weir run` and `weir up` drop them as
// they end. A long-running pipeline has no end, so the node of its tap drops them whenever its table of files has changed.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector/filetable"
	"weir/internal/record/fileref"
	"weir/node/api"
	"weir/stream"
)

// fileTablePollInterval is how often a node checks whether a table has changed. A check costs one stat call.
const fileTablePollInterval = 2 * time.Second

// dropSupersededLetters watches the table of a tap until ctx is done.
func (n *Node) dropSupersededLetters(ctx context.Context, tap Role) {
	var checkedAt time.Time // the table's modification time at the last complete check
	var candidates []string
	for wait.Sleep(ctx, fileTablePollInterval) == nil {
		modTime := tap.FileTable.ModTime()
		p, exists := n.consensus.State().Pipeline(tap.FileTable.Pipeline)
		if !exists || modTime.Equal(checkedAt) {
			continue
		}
		list, err := n.deadLetters.List(ctx, api.Pick{Name: p.Name})
		if err != nil {
			continue
		}
		// The newer version may fail just after the listing, so only the next listing confirms a candidate.
		previous := candidates
		candidates = n.findSuperseded(p, tap, list)
		confirmed := slices.DeleteFunc(previous, func(id string) bool { return !slices.Contains(candidates, id) })
		if len(confirmed) > 0 {
			dropped, _ := n.deadLetters.Drop(ctx, api.Pick{Name: p.Name, IDs: confirmed}) // The next check finds any that remain.
			n.log.Info("dropped the dead letters of older versions of files", "pipeline", p.Name, "letters", dropped.Letters)
		}
		if len(candidates) == 0 && len(list.Silent) == 0 {
			checkedAt = modTime
		}
	}
}

// findSuperseded returns the IDs of the dead letters of files whose newer version this node has finished without one.
func (n *Node) findSuperseded(p state.Pipeline, tap Role, list api.Letters) (ids []string) {
	role := tap.Name[strings.LastIndexByte(tap.Name, '/')+1:]
	isOwnSource := make(map[string]bool) // Another node may have a different file at the same path.
	for _, c := range p.Claims {
		if c.Role == role && c.Holder == n.self.ID {
			isOwnSource[fmt.Sprintf("%016x", stream.SourceID(p.Name, role, c.Partition))] = true
		}
	}
	failedDigests := make(map[string][]uint64) // by path
	for _, l := range list.Letters {
		path := l.Header[fileref.HeaderPath]
		failedDigests[path] = append(failedDigests[path], filetable.VersionOf(l.Header).Digest)
	}
	_ = tap.FileTable.View(func(tx *filetable.Tx) { // The tap reports a damaged table.
		for _, l := range list.Letters {
			path := l.Header[fileref.HeaderPath]
			source, _, _ := strings.Cut(l.Record, "-")
			hasSucceeded := !slices.Contains(failedDigests[path], tx.Input(role, path).Digest)
			if isOwnSource[source] && hasSucceeded && tx.IsSuperseded(role, path, filetable.VersionOf(l.Header)) {
				ids = append(ids, l.ID)
			}
		}
	})
	return ids
}
