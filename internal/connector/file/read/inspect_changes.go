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
	"weir/internal/connector/text"
)

// changesOf describes the input of a planned pass.
func (in *inputInspection) changesOf(ctx context.Context, p *pass) connector.InputChanges {
	changes := connector.InputChanges{HasUnread: len(p.tasks) > 0}
	readingOrder := func(a, b File) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.path, b.path)) }
	var lastRead File
	for _, f := range p.files {
		if p.history.files[f.pathHash].size > 0 && readingOrder(f, lastRead) > 0 {
			lastRead = f
		}
	}
	departedAt, departedInodes := make(map[uint32]Departed), make(map[uint32]bool)
	migrated := slices.Concat(slices.Collect(maps.Values(in.departedByPathHash))...) // A migration removes some from in.departed.
	for _, old := range slices.Concat(migrated, in.departed, p.history.departed) {
		departedAt[old.pathHash], departedInodes[old.inodeHash] = old, old.inodeHash != 0
	}
	for _, t := range p.tasks {
		_, isKnown := p.history.files[t.pathHash]
		old, hasDeparted := departedAt[uint32(t.pathHash)]
		for _, m := range in.moves {
			if rest, isBelow := strings.CutPrefix(t.path, m.to); isBelow && !hasDeparted {
				old, hasDeparted = departedAt[uint32(hashPath(m.from+rest))]
			}
		}
		// A file that returns after a run has missed it is read like a new one. So is one that was replaced in a moved
		// folder, or renamed with `records: file`.
		hasReturned := !isKnown && (departedInodes[t.inodeHash] || hasDeparted && !p.rotations.wasRotated(ctx, p.tap, t.File, old))
		switch {
		case t.replaced && !t.isNewInput, t.isContinued, hasReturned:
			changes.Revised = append(changes.Revised, t.path)
		case readingOrder(t.File, lastRead) < 0:
			changes.Misplaced = append(changes.Misplaced, t.path)
		}
		if isKnown && !t.replaced {
			changes.Grown = append(changes.Grown, t.path)
		}
	}
	for _, f := range p.candidates {
		old, wasAtPath := p.oldEntries[f.pathHash]
		// A file may have been corrected in a column that the history does not cover.
		if text.IsWidened(in.tap.Config) && wasAtPath && f.ctime > old.ctime && !slices.Contains(changes.Revised, f.path) {
			changes.Revised = append(changes.Revised, f.path)
		}
		if e, isKnown := p.history.files[f.pathHash]; isKnown && (!wasAtPath || old.CRC != e.CRC) {
			changes.Renamed = append(changes.Renamed, f.path)
			// Unless it is a rotation, a rename over another input replaces that one.
			if old.size > 0 && departedAt[uint32(f.pathHash)].CRC == old.CRC && f.logPathHash == 0 {
				changes.Revised = append(changes.Revised, f.path)
			}
		}
	}
	return changes
}

// hasFollowedText reports whether f still has the text that a follower has read, by checking only the end of that text.
func (in *inputInspection) hasFollowedText(ctx context.Context, f File, old Departed) bool {
	if old.trailingSum == (trailingChecksum{}) || f.object != nil {
		return false
	}
	start := checksumStart(old.size, 0)
	scan, err := scanPrefix(ctx, in.tap.Config, nil, f.path, start, old.size)
	return err == nil && old.matchesTextUpTo(scan.end)
}

// isDeleted reports whether a path that the tap has read and no longer lists is gone, as opposed to unselected.
func (in *inputInspection) isDeleted(path string) bool {
	if in.storeView != nil { // Only the objects that match are listed.
		return slices.ContainsFunc(in.tap.patterns, func(pattern string) bool { return glob.Match(pattern, path) })
	}
	_, err := os.Stat(path)
	return err != nil
}

// hasUnlistedHistory reports whether the stored progress has a file that is no longer at its path.
func (in *inputInspection) hasUnlistedHistory() bool {
	stillListed := 0
	for _, f := range in.files {
		if len(in.byPathHash[f.pathHash]) > 0 {
			stillListed++
		}
	}
	return len(in.departed) > 0 || stillListed < len(in.byPathHash)
}

// describeListing fills in the fields of changes that say which files exist.
func (in *inputInspection) describeListing(changes *connector.InputChanges, mayLackInput bool) {
	changes.MayLackInput = mayLackInput
	for _, f := range in.files {
		changes.Listed = append(changes.Listed, f.path)
		if in.tap.hasPerInputSinks() {
			changes.InputNames = append(changes.InputNames, in.tap.inputName(f.path))
		}
	}
	if paths := slices.Sorted(maps.Keys(in.listing.unreadable)); len(paths) > 0 {
		changes.Unlisted = fmt.Sprintf("%s: %v", paths[0], in.listing.unreadable[paths[0]])
	} else if in.listing.noMatchErr != nil {
		changes.Unlisted = in.listing.noMatchErr.Error()
	} else if len(in.files) == 0 {
		changes.Unlisted = "there is no file"
	}
}
