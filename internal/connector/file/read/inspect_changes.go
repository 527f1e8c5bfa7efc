package read

// This file has the parts of an inspection that tell whether new results can be added to the earlier ones.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// changesOf describes the input of a planned pass.
func (in *inputInspection) changesOf(ctx context.Context, p *pass) connector.InputChanges {
	changes := connector.InputChanges{HasUnread: len(p.tasks) > 0}
	readingOrder := func(a, b filelist.File) int { return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.Path, b.Path)) }
	var lastRead filelist.File
	for _, f := range p.files {
		if p.history.Files[f.PathHash].Size > 0 && readingOrder(f, lastRead) > 0 {
			lastRead = f
		}
	}
	departedAt, departedInodes := make(map[uint32]filepos.Departed), make(map[uint32]bool)
	migrated := slices.Concat(slices.Collect(maps.Values(in.departedByPathHash))...) // A migration removes some from in.departed.
	for _, old := range slices.Concat(migrated, in.departed, p.history.Departed) {
		departedAt[old.PathHash], departedInodes[old.InodeHash] = old, old.InodeHash != 0
	}
	for _, t := range p.tasks {
		_, isKnown := p.history.Files[t.PathHash]
		old, hasDeparted := departedAt[uint32(t.PathHash)]
		for _, m := range in.moves {
			if rest, isBelow := strings.CutPrefix(t.Path, m.to); isBelow && !hasDeparted {
				old, hasDeparted = departedAt[uint32(filepos.HashPath(m.from+rest))]
			}
		}
		// A file that returns after a run has missed it is read like a new one. So is one that was replaced in a moved
		// folder, or renamed with `records: file`.
		hasReturned := !isKnown && (departedInodes[t.InodeHash] || hasDeparted && !p.rotations.wasRotated(ctx, p.tap, t.File, old))
		switch {
		case t.replaced, t.isContinued, hasReturned:
			changes.Revised = append(changes.Revised, t.Path)
		case readingOrder(t.File, lastRead) < 0:
			changes.Misplaced = append(changes.Misplaced, t.Path)
		}
	}
	for _, f := range p.candidates {
		old, wasAtPath := p.oldEntries[f.PathHash]
		// A file may have been corrected in a column that the history does not cover.
		if text.IsWidened(in.tap.Config) && wasAtPath && f.Ctime > old.Ctime && !slices.Contains(changes.Revised, f.Path) {
			changes.Revised = append(changes.Revised, f.Path)
		}
		if e, isKnown := p.history.Files[f.PathHash]; isKnown && (!wasAtPath || old.CRC != e.CRC) {
			changes.Renamed = append(changes.Renamed, f.Path)
			// Unless it is a rotation, a rename over another input replaces that one.
			if old.Size > 0 && departedAt[uint32(f.PathHash)].CRC == old.CRC && f.LogPathHash == 0 {
				changes.Revised = append(changes.Revised, f.Path)
			}
		}
	}
	return changes
}

// hasFollowedText reports whether f still has the text that a follower has read, by checking only the end of that text.
func (in *inputInspection) hasFollowedText(ctx context.Context, f filelist.File, old filepos.Departed) bool {
	if old.TrailingSum == (filepos.TrailingChecksum{}) || f.Object != nil {
		return false
	}
	start := filepos.ChecksumStart(old.Size, 0)
	scan, err := inputfile.ScanPrefix(ctx, in.tap.Config, nil, f.Path, start, old.Size)
	return err == nil && old.MatchesTextUpTo(scan.End)
}

// isDeleted reports whether a path that the tap has read and no longer lists is gone, as opposed to unselected.
func (in *inputInspection) isDeleted(path string) bool {
	if in.storeView != nil { // Only the objects that match are listed.
		return slices.ContainsFunc(in.tap.Patterns, func(pattern string) bool {
			return glob.Match(pattern, path) && !in.tap.LeavesOutObject(pattern, path)
		})
	}
	_, err := os.Stat(path)
	return err != nil
}

// hasUnlistedHistory reports whether the stored progress has a file that is no longer at its path.
func (in *inputInspection) hasUnlistedHistory() bool {
	stillListed := 0
	for _, f := range in.files {
		if len(in.byPathHash[f.PathHash]) > 0 {
			stillListed++
		}
	}
	return len(in.departed) > 0 || stillListed < len(in.byPathHash)
}

// describeListing fills in the fields of changes that say which files exist.
func (in *inputInspection) describeListing(changes *connector.InputChanges, mayLackInput bool) {
	changes.MayLackInput = mayLackInput
	for _, f := range in.files {
		changes.Listed = append(changes.Listed, f.Path)
		if in.tap.hasPerInputSinks() {
			changes.InputNames = append(changes.InputNames, in.tap.inputName(f.Path))
		}
	}
	if in.listing.NoMatchErr != nil {
		changes.NoMatch = in.listing.NoMatchErr.Error()
	}
	if paths := slices.Sorted(maps.Keys(in.listing.Unreadable)); len(paths) > 0 {
		changes.Unlisted = fmt.Sprintf("%s: %v", paths[0], in.listing.Unreadable[paths[0]])
	} else if in.listing.NoMatchErr != nil {
		changes.Unlisted = in.listing.NoMatchErr.Error()
	} else if len(in.files) == 0 {
		changes.Unlisted = "there is no file"
	}
}
