package read

// This file has the parts of an inspection that tell whether new results can be added to the earlier ones.

import (
	"cmp"
	"context"
	"os"
	"slices"

	"weir/internal/base/glob"
	"weir/internal/connector"
)

// changes describes the input of a planned pass. departed has the files that earlier passes have seen disappear.
func (p *pass) changes(ctx context.Context, departed []departedFile) connector.InputChanges {
	changes := connector.InputChanges{HasUnread: len(p.tasks) > 0}
	readingOrder := func(a, b listedFile) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.path, b.path)) }
	var lastRead listedFile
	for _, f := range p.files {
		if p.history.files[f.pathHash].size > 0 && readingOrder(f, lastRead) > 0 {
			lastRead = f
		}
	}
	departedAt := make(map[uint32]departedFile)
	for _, old := range departed {
		departedAt[old.pathHash] = old
	}
	for _, t := range p.tasks {
		_, isKnown := p.history.files[t.pathHash]
		old, hasDeparted := departedAt[uint32(t.pathHash)]
		// A file that returns after a run has missed it is read like a new one.
		hasReturned := !isKnown && hasDeparted && !p.rotations.wasRotated(ctx, p.tap, t.listedFile, old)
		switch {
		case t.replaced && !t.isNewInput, t.isContinued, hasReturned:
			changes.Revised = append(changes.Revised, t.path)
		case readingOrder(t.listedFile, lastRead) < 0:
			changes.Misplaced = append(changes.Misplaced, t.path)
		}
	}
	for _, f := range p.candidates {
		old, wasAtPath := p.oldEntries[f.pathHash]
		if e, isKnown := p.history.files[f.pathHash]; isKnown && (!wasAtPath || old.crc != e.crc) {
			changes.Renamed = append(changes.Renamed, f.path)
		}
	}
	return changes
}

// hasFollowedText reports whether f still has the text that a follower has read, by checking only the end of that text.
func (in *inputInspection) hasFollowedText(ctx context.Context, f listedFile, old departedFile) bool {
	if old.trailingSum == (trailingChecksum{}) || f.object != nil {
		return false
	}
	start := checksumStart(old.size, 0)
	scan, err := scanPrefix(ctx, in.tap.cfg, nil, f.path, start, old.size)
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
