package read

// This file compares what a tap has read with the files that it would read now:
//
//  1. Collect the text that was read from the stored progress: the entries of files, and the departed files.
//  2. Drop the text of the files that are unchanged, which takes no reading.
//  3. Drop the text with which some file still starts, as after an append, a copy or a rotation within the pattern.
//  4. Classify each remaining text. Its file is gone, or has changed, or has changed and was read again in an earlier run.
//
// Which files will be read again is not decided here: the inspection plans the tap's next pass, and asks that.

import (
	"context"
	"slices"
	"sync"

	"weir/internal/base/fileformat"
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
	deadLines func() map[string][]uint32 // likewise loads the hashes of the dead lines, by DeadLine.File
	rotations rotationFinder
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
	in.deadLines = sync.OnceValue(func() map[string][]uint32 { return hashDeadLines(query) })
	readsInPasses := in.readsInPasses()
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
		if isComplete {
			result.Changes.Appended = in.findAppended(ctx, query, next.candidates)
		}
		mayLackInput = mayLackInput || slices.ContainsFunc(next.tasks, func(t fileTask) bool { return t.replaced }) ||
			len(next.history.Departed) > 0
		if result.Changes.IsComplete = isComplete && ctx.Err() == nil; query.RereadOnly {
			return result
		}
	}
	result.Changes.Copied = slices.DeleteFunc(in.matchTexts(ctx), func(path string) bool {
		return isRecognized(in.fileAtPath[uint32(filepos.HashPath(path))])
	})
	if !readsInPasses {
		result.Reread = in.findRereads(ctx)
		result.Changes.Revised, result.Changes.IsComplete = result.Reread, ctx.Err() == nil
		result.Changes.HasUnread = slices.ContainsFunc(in.files, func(f filelist.File) bool { return !in.unchanged[f.StatHash] })
	}
	if !query.RereadOnly {
		in.classifyLostText(ctx, query.ChangedKey, isRecognized, &result)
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
		return in.format == follow.FormatGlob && fileformat.Compression(f.Path) != "" // A follower skips compressed files.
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
