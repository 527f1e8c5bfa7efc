package read

// This file compares what a tap has read with the files that it would read now:
//
//  1. Collect the text that was read from the stored progress: the entries of files, and the departed files.
//  2. Drop the text of the files that are unchanged, which takes no reading.
//  3. Drop the text with which some file still starts, as after an append, a copy or a rotation within the pattern.
//  4. Compare each remaining text with the file that now has its path, by the sample in the catalog. The text is missing
//     unless that file is a corrected version of it.
//
// Which files will be read again is not decided here: the inspection plans the tap's next pass, and asks that.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
)

// inputInspection is the state of one call of InspectInput.
type inputInspection struct {
	historyMigration // collects the stored progress, in any format
	listing          *filelist.Listing
	files            []filelist.File
	fileAtPath       map[uint32]filelist.File // by Departed.pathHash
	storeView        *inputfile.ObjectView    // nil for local files
	// unmatched holds the text that was not found yet. The value is true if the tap expects that text at its path, and
	// will therefore read the file there again.
	unmatched map[filepos.Departed]bool
	unchanged map[uint32]bool            // statHash of each file that was read to its end
	catalog   func() filecatalog.Catalog // loads it on the first call
}

// InspectInput implements connector.InputInspector. The tap must not be in use, and must have no cfg.LedgerDir.
func (pm positionMigrator) InspectInput(ctx context.Context, query connector.InputQuery) (result connector.Inspection) {
	in := inputInspection{historyMigration: pm.newMigration(query.Dir)}
	if err := in.listFiles(ctx); err != nil {
		result.Changes.ListError = err.Error()
		return result
	}
	isComplete := in.loadProgress(ctx, query)
	in.catalog = sync.OnceValue(func() filecatalog.Catalog { return filecatalog.Load(query.HistoryDirs) })
	readsInPasses := pm.format == readhistory.Format && pm.ranges == nil
	if !readsInPasses || !query.RereadOnly {
		in.indexFilesByPath()
		in.collectChangedText(ctx, query.RereadOnly)
	}
	isRecognized := func(f filelist.File) bool { return in.byInode[f.Inode].followerOffset != nil }
	mayLackInput := !readsInPasses || in.hasUnlistedHistory()
	defer func() { in.describeListing(&result.Changes, mayLackInput) }()
	if readsInPasses {
		next := in.planNextPass(ctx, query.Progress)
		isRecognized = func(f filelist.File) bool { return next.history.Files[f.PathHash].Size > 0 }
		result.Reread, result.HasNewInput = next.RereadFiles(), isComplete && len(next.tasks) > 0
		result.Changes = in.changesOf(ctx, next)
		mayLackInput = mayLackInput || slices.ContainsFunc(next.tasks, func(t fileTask) bool { return t.replaced }) ||
			len(next.history.Departed) > 0
		if result.Changes.IsComplete = isComplete && ctx.Err() == nil; query.RereadOnly {
			return result
		}
	}
	// Most text is still at its own path. Looking there first usually saves opening the other files.
	ownPaths := make(map[uint32]bool)
	for old := range in.unmatched {
		ownPaths[old.PathHash] = true
	}
	for _, atOwnPath := range []bool{true, false} {
		for _, f := range in.files {
			before := len(in.unmatched)
			if ownPaths[uint32(f.PathHash)] == atOwnPath {
				in.matchPrefixes(ctx, f)
			}
			if len(in.unmatched) < before && !atOwnPath && !isRecognized(f) {
				result.Changes.Copied = append(result.Changes.Copied, f.Path)
			}
		}
	}
	var rotations rotationFinder
	unnamed, isMissingAt := 0, make(map[string]bool)
	for old, isExpected := range in.unmatched {
		entry, isSameText := in.catalog().Find(old)
		f, hasSuccessor := in.fileAtPath[old.PathHash]
		var overlaps, isCorrection bool
		// A log may have been rotated a thousand times, and one missing version is enough.
		if hasSuccessor && len(entry.Tail) > 0 && (isExpected || isSameText && !isMissingAt[f.Path]) {
			overlaps, isCorrection = pm.tap.compareLines(ctx, in.storeView, f, entry)
		}
		if hasSuccessor && isExpected && entry.Path != "" && !overlaps {
			result.Changes.Overwritten = append(result.Changes.Overwritten, f.Path)
		}
		// A followed file is a log, so other lines are new lines. A file in ranges must show that it was rotated.
		needsComparison := isExpected && !readsInPasses
		if needsComparison && (overlaps || pm.ranges != nil && !(isSameText && rotations.wasRotated(ctx, pm.tap, f, old))) {
			result.Reread = append(result.Reread, f.Path)
		}
		switch name := cmp.Or(entry.Path, pm.tap.Path); {
		case isCorrection, query.RereadOnly, ctx.Err() != nil:
		case hasSuccessor:
			isMissingAt[f.Path] = true
			result.Missing = append(result.Missing, "the earlier content of "+f.Path)
			if pm.format != readhistory.Format && !overlaps || rotations.wasRotated(ctx, pm.tap, f, old) {
				result.Changes.Deleted = append(result.Changes.Deleted, "the earlier content of "+f.Path)
			} else {
				result.Changes.Replaced = append(result.Changes.Replaced, f.Path)
			}
		case name != "":
			result.Missing = append(result.Missing, name)
			if in.isDeleted(name) {
				result.Changes.Deleted = append(result.Changes.Deleted, name)
			}
		default:
			unnamed++
		}
	}
	if unnamed > 0 {
		result.Missing = append(result.Missing, fmt.Sprintf("%d of the files that matched %s", unnamed, connector.FormatNames(in.patterns)))
		result.Changes.Deleted = append(result.Changes.Deleted, result.Missing[len(result.Missing)-1])
	}
	if !readsInPasses {
		result.Changes.Revised, result.Changes.IsComplete = result.Reread, ctx.Err() == nil
		result.Changes.HasUnread = slices.ContainsFunc(in.files, func(f filelist.File) bool { return !in.unchanged[f.StatHash] })
	}
	result.Verified = isComplete && !query.RereadOnly && ctx.Err() == nil
	return result
}

// planNextPass returns the pass that the tap would start now, as if all its files were in one partition. It consumes
// in.byPathHash.
func (in *inputInspection) planNextPass(ctx context.Context, progress []connector.PartitionProgress) *pass {
	old := in.nextHistory(ctx, progress)
	p := &pass{
		tap: &filesTap{Lister: &filelist.Lister{Config: in.tap.Config}}, storeView: in.storeView, listing: new(filelist.Listing), files: in.files,
		oldEntries: old.Files, history: readhistory.History{Files: make(map[uint64]filepos.Entry)},
	}
	p.tap.isGuarded.Store(true)
	p.selectCandidates(old)
	_ = p.matchEntries(ctx) // fails only if ctx is done, and addTask then fails too
	for _, f := range p.candidates {
		if _, isKnown := p.history.Files[f.PathHash]; isKnown {
			p.catalog = in.catalog()
		}
		if p.addTask(ctx, f) != nil { // A file that cannot be compared may have been replaced.
			p.tasks = append(p.tasks, fileTask{File: f, replaced: true})
		}
	}
	return p
}

// nextHistory returns the history with which the tap would start: the stored one, or after an edit the migrated one.
func (in *inputInspection) nextHistory(ctx context.Context, progress []connector.PartitionProgress) readhistory.History {
	isCurrent := make([]bool, len(progress))
	for seq := range progress {
		isCurrent[seq] = in.Classify(progress[seq]) == connector.RelationCurrent
	}
	if len(progress) > 0 && !isCurrent[len(progress)-1] {
		in.moves = nil
		migrated, _, _ := in.matchFiles(ctx, in.files, in.listing) // The tap would stop with the same error.
		return migrated
	}
	stored := readhistory.History{Files: make(map[uint64]filepos.Entry)}
	for pathHash, observations := range in.byPathHash {
		if newest := observations[len(observations)-1]; isCurrent[newest.seq] {
			stored.Files[pathHash] = newest.Entry
		}
	}
	return stored
}

// listFiles finds the files that a run without positions would read.
func (in *inputInspection) listFiles(ctx context.Context) error {
	files, listing, err := in.tap.RegularFiles(ctx)
	if err != nil {
		return err
	}
	in.listing = listing
	in.files = slices.DeleteFunc(files, func(f filelist.File) bool {
		return in.format == follow.FormatGlob && text.CompressionByName(f.Path) != "" // A follower skips compressed files.
	})
	if in.storeView = in.tap.newObjectView(in.files); in.storeView != nil {
		in.storeView.Context = ctx
	}
	return nil
}

// loadProgress decodes the stored progress, and reports whether it covers everything that was read.
func (in *inputInspection) loadProgress(ctx context.Context, query connector.InputQuery) (isComplete bool) {
	isComplete = true
	for seq, progress := range query.Progress {
		for _, dir := range query.HistoryDirs {
			progress.ReadHistory = (&readhistory.LocalStore{Dir: dir}).Restore(progress.Partition, progress.ReadHistory)
		}
		if in.Classify(progress) == connector.RelationUnrelated || in.addProgress(ctx, progress, seq, false) != nil || follow.IsHistoryStale(progress) {
			isComplete = false
		}
	}
	return isComplete
}

// indexFilesByPath fills in.fileAtPath, where each file also has the path that it had before its folder was moved.
func (in *inputInspection) indexFilesByPath() {
	in.fileAtPath, in.listedPaths = make(map[uint32]filelist.File, len(in.files)), make(map[uint64]bool, len(in.files))
	for _, f := range in.files {
		in.fileAtPath[uint32(f.PathHash)], in.listedPaths[f.PathHash] = f, true
	}
	if in.storeView != nil {
		return
	}
	in.inferDirMoves(in.files)
	for _, move := range in.moves {
		for _, f := range in.files {
			if pathHash, wasRead := in.previousPathHash(move, f.Path); wasRead {
				in.fileAtPath[uint32(pathHash)] = f
			}
		}
	}
}

// collectChangedText fills in.unmatched and in.unchanged.
func (in *inputInspection) collectChangedText(ctx context.Context, expectedOnly bool) {
	in.unmatched, in.unchanged = make(map[filepos.Departed]bool), make(map[uint32]bool)
	listed := make(map[uint32]bool)
	for _, f := range in.files {
		listed[f.StatHash] = true
	}
	add := func(old filepos.Departed, isExpected bool) {
		if old.NoticedAt = 0; old.Size > 0 && (isExpected || !expectedOnly) {
			in.unmatched[old] = isExpected
		}
	}
	for _, old := range in.departed {
		add(old, false)
	}
	newestSeq := make(map[string]int) // by the present path, since a moved file has observations under several
	for pathHash, observations := range in.byPathHash {
		path := in.fileAtPath[uint32(pathHash)].Path
		newestSeq[path] = max(newestSeq[path], observations[len(observations)-1].seq)
	}
	for pathHash, observations := range in.byPathHash {
		f, exists := in.fileAtPath[uint32(pathHash)]
		hasRanges := sync.OnceValue(func() bool { // reports whether a file that was read in byte ranges still has their text
			_, matches, err := in.chooseObservation(ctx, f, slices.Clone(observations))
			return matches && err == nil
		})
		for _, o := range observations {
			switch {
			case listed[o.StatHash]:
				in.unchanged[o.StatHash] = true
			case o.fileRange != nil && exists && hasRanges():
			// A partly read file is untouched if it is no newer than its listing. Its slices may still differ, after an edit of `rows`.
			case exists && f.Object == nil && text.SliceRows(in.tap.Config) > 0 && f.Ctime <= o.Ctime:
			case exists && in.hasFollowedText(ctx, f, o.asDeparted()):
			default:
				if in.storeView != nil {
					o.Size = max(o.Size, 1) // The entry of an object may lack its size.
				}
				add(o.asDeparted(), exists && o.seq == newestSeq[f.Path])
			}
		}
	}
}

// matchPrefixes removes from in.unmatched each text with which f starts.
func (in *inputInspection) matchPrefixes(ctx context.Context, f filelist.File) {
	if len(in.unmatched) == 0 || ctx.Err() != nil {
		return
	}
	// Reading all input for each missing file would take too long. So f must be related to the text: by its path, its inode
	// or its size, as a rotation of it, or as a local file that is new or whose folder may have been copied.
	identity := filelist.RotationIdentityOf(f)
	mayBeCopy := f.Object == nil && (!in.unchanged[f.StatHash] || len(in.baseDirs) > 1)
	candidates := slices.DeleteFunc(slices.Collect(maps.Keys(in.unmatched)), func(old filepos.Departed) bool {
		isSameFile := old.PathHash == uint32(f.PathHash) || old.InodeHash != 0 && old.InodeHash == identity.InodeHash
		wasReadSeparately := in.catalog().ByPath[uint32(f.PathHash)].To == old.TextID() && old.PathHash != uint32(f.PathHash) &&
			!(in.tap.Config.Files && isSameFile) // A whole file is read again after a rename.
		return wasReadSeparately || !mayBeCopy && !isSameFile && old.Size != f.Size && old.PathHash != identity.LogPathHash
	})
	if len(candidates) == 0 {
		return
	}
	content, err := in.tap.openCounted(in.storeView, f)
	if err != nil {
		return
	}
	defer content.Close()
	slices.SortFunc(candidates, func(a, b filepos.Departed) int { return cmp.Compare(a.Size, b.Size) })
	var scanned filepos.ChecksummedOffset
	buf := make([]byte, min(text.MinReadBytes, candidates[len(candidates)-1].Size))
	for _, old := range candidates {
		if !scanned.ReadUpTo(ctx, content, old.Size, buf) {
			return
		}
		if old.MatchesTextUpTo(scanned) {
			delete(in.unmatched, old)
		}
	}
}
