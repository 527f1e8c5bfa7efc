package read

import (
	"cmp"
	"context"
	"slices"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/text"
)

// When an edit changes how a file tap reads, a historyMigration carries the role's progress over. Progress is stored in
// one of three forms, and this file converts between them:
//
//   - A tap that reads each file once, in a pass, has a History. That holds one Entry for each file: the size
//     and checksum of the text that was read. The encoded form is called formatPass.
//   - A tap that follows files has an offsetStore, with one Offset for each file. If the tap follows all files that
//     match a glob, the encoded form is called formatGlob.
//   - A shared tap, whose input several nodes divide, splits large files into byte ranges and has an entry for each.
//
// A fileObservation is what one stored partition says about one file, in any of these forms.

// encodeForFollower returns the encoded offset store with which a following tap continues. Each file starts at its
// value in offsets, or else just after its entry in history. progress is what the log has stored for the partition that
// is being migrated, with its read history in the field Ledger.
func (hm *historyMigration) encodeForFollower(ctx context.Context, progress connector.PartitionProgress, files []File,
	history History, offsets map[string]FileOffset) ([]byte, error) {
	store := hm.newOffsets
	unfollowable := History{files: make(map[uint64]Entry)}
	for _, f := range files {
		stored, hasOffset := offsets[f.path]
		e, hasEntry := history.files[f.pathHash]
		switch {
		// The file was rotated: the stored offset belongs to the file that used to be at this path, and the history entry to
		// the file that is there now. Both must be kept, but only one can be stored under the path.
		case hasOffset && hasEntry && stored.inode != f.inode && hm.format == formatGlob:
			retired, err := hm.entryToOffset(ctx, f, e)
			if err != nil {
				return nil, err
			}
			if retired.inode != 0 {
				store.PutRetired(retired)
			}
		case hasOffset:
		case hasEntry && text.CompressionByName(f.path) != "":
			unfollowable.files[f.pathHash] = e
		case hasEntry:
			var err error
			if stored, err = hm.entryToOffset(ctx, f, e); err != nil {
				return nil, err
			}
		// The tap is set to skip the content that existed when it first started, and this file is that old.
		case hm.fromEnd && cmp.Or(platform.BirthTime(f.path), f.ctime) < store.TrackedSince():
			stored = endOffset(f.path)
		}
		if stored.inode != 0 {
			store.Put(f.path, stored)
		}
	}
	if hm.format == formatGlob && len(unfollowable.files) > 0 {
		store.SetUnfollowable(unfollowable.encode())
	}
	// Also carry over the record of departed files, those that were read and have since been moved or rotated away.
	store.addDeparted(history.departed...)
	if len(progress.ReadHistory) == 0 && len(offsets)+len(history.files) == 0 {
		return nil, nil // The input is entirely new, so the tap's `from` setting applies.
	}
	return hm.followTapFor(progress).saveOffsets(store)
}

// entryToOffset returns the offset just after the text that e records as read. It returns the zero value if the file
// has different text now.
func (hm *historyMigration) entryToOffset(ctx context.Context, f File, e Entry) (FileOffset, error) {
	in, err := openUncompressed(f.path)
	if err != nil {
		return FileOffset{}, nil // The follower reports why it cannot read the file.
	}
	defer in.Close()
	stored := offsetAfterLastLine(in)
	prefix, err := scanRecordedPrefix(ctx, hm.tap.Config, nil, f.path, e)
	// A tap may reformat JSON into one document per line. Offsets in the resulting text are not offsets in the file, so
	// they can be converted only if the file was read to its end.
	switch reformatsJSON := prefix.splitsJSON || hm.tap.Config.JSONPath != ""; {
	case err != nil || !prefix.matches(e):
		return FileOffset{}, err
	case !reformatsJSON:
		stored.offset = prefix.end.offset
		// The offset comes from a pass, which unlike a follower may stop within a line or a multi-line event. atPassEnd warns
		// the follower that this may have happened.
		stored.atPassEnd = prefix.lastLineEnd != prefix.end || hm.tap.Config.Events != nil
	// lookahead holds the characters that follow the part that was read, so the file was not read to its end.
	case len(prefix.lookahead) > 0:
		return FileOffset{}, unsafeEditError("the tap now has follow, but has read a part of %s as JSON that is not in lines", f.path)
	default:
		stored.offset = in.size
	}
	// Complete the position. partitionOffset counts the bytes before it in the partition, and trailingSum is a checksum of
	// the text just before it, by which the follower verifies that the file is the same.
	stored.partitionOffset = stored.offset
	stored.trailingSum = in.checksumAt(stored.offset)
	// If the multi-line events of stdout and stderr are interleaved, some bytes after the offset may already have been
	// emitted. eventOverlap counts them.
	stored.eventOverlap = e.eventOverlap
	return stored, nil
}

// mergeRangeEntries combines the stored entries of a file's byte ranges into one entry for the entire file, and reports
// whether the file still has their text. It fails if there are gaps between the parts that were read.
func (hm *historyMigration) mergeRangeEntries(ctx context.Context, f File, entries []fileObservation) (e Entry, matches bool, err error) {
	key := entries[0].pathHash
	entries = slices.DeleteFunc(slices.Clone(entries), func(entry fileObservation) bool { return entry.fileRange == nil || entry.pathHash != key })
	slices.SortStableFunc(entries, func(a, b fileObservation) int { return cmp.Compare(a.fileRange.start, b.fileRange.start) })
	var size int64
	isParquet, prevIncomplete := IsParquet(f.path), false
	for i, entry := range entries {
		start := size
		if isParquet { // The text of each Parquet range starts at offset 0.
			start = 0
		}
		prefix, _ := scanPrefix(ctx, text.WithRowGroupRange(hm.tap.Config, entry.fileRange.start, entry.fileRange.end), nil, f.path, start, entry.size)
		contiguous := i == 0 && entry.fileRange.start == 0 || i > 0 && entry.fileRange.start == entries[i-1].fileRange.end
		switch {
		case i == 0 && contiguous && !prefix.matches(entry.Entry):
			return e, false, nil
		case !contiguous || !prefix.matches(entry.Entry) || prevIncomplete:
			return e, false, unsafeEditError("the tap's input has changed, and several nodes have read parts of %s with gaps between them", f.path)
		}
		size += entry.size - start
		prevIncomplete = isParquet && len(prefix.lookahead) > 0
	}
	prefix, err := scanPrefix(ctx, hm.tap.Config, nil, f.path, 0, size)
	return Entry{Fingerprint: Fingerprint{f.pathHash, f.ctime, 0}, size: size,
		CRC: prefix.end.fullCRC, rotationIdentity: f.rotationIdentity}, true, err
}

// historyForRange derives the encoded read history of one byte range from fileHistory, that of the entire file. progress
// is what the log has stored for the range's partition, and progress.Ledger is its read history so far.
func (t *rangesTap) historyForRange(ctx context.Context, progress connector.PartitionProgress, fileHistory History) ([]byte, error) {
	e, known := fileHistory.files[hashPath(t.path)]
	// Discard a stored history that is not an encoded History, such as the offsets of a follower.
	if FormatOf(progress) != formatPass {
		progress.ReadHistory = History{}.encode()
	}
	if !known {
		return progress.ReadHistory, nil
	}
	src, f, err := t.openSource(progress.Partition)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	scan, err := scanRecordedPrefix(ctx, t.cfg, nil, t.path, e)
	switch {
	case err != nil:
		return nil, err
	case !scan.matches(e):
		return fileHistory.encode(), nil // The range's reader will find that the file was replaced.
	case src.file.IsParquet() && len(scan.lookahead) > 0:
		return nil, unsafeEditError("the tap has become shared, and has read only some rows of %s", t.path)
	// Reading had not reached the first line of this range.
	case !src.file.IsParquet() && e.size <= src.lineStart:
		return progress.ReadHistory, nil
	// The range ends before the end of the file. Its history covers no more than the lines up to the first one of the next
	// range.
	case src.end >= 0:
		end, err := (&rangeSource{byteRange: byteRange{src.end, -1}, file: src.file}).findFirstLine()
		if err != nil {
			return nil, err
		}
		e.size = min(e.size, end)
	}
	prefix, err := scanPrefix(ctx, src.cfg, nil, t.path, src.lineStart, e.size)
	e = Entry{Fingerprint: Fingerprint{f.pathHash, f.ctime, 0}, size: prefix.end.offset,
		CRC: prefix.end.fullCRC, rotationIdentity: f.rotationIdentity}
	return updateRangeHistory(progress.ReadHistory, e), err
}

// matchObjects builds the read history for the listed objects of an object store, by finding the stored entry of each.
// Objects are never renamed, so an entry is found by its path.
//
// A shared tap lists each byte range of a large object separately, and any other tap lists the object once. Progress
// carries over from one to the other only for an object that was read completely.
func (hm *historyMigration) matchObjects(files []File) (History, error) {
	history := History{files: make(map[uint64]Entry)}
	newestStored := func(path string) (entry fileObservation) {
		if entries := hm.byPathHash[hashPath(path)]; len(entries) > 0 {
			entry = entries[len(entries)-1]
		}
		return entry
	}
	rangeBytes := hm.tap.objects.rangeBytes
	for _, f := range files {
		// f is an object, or one range of an object, and listedEntry is the entry stored under f's own name. objectEntry is
		// stored under the object's path, without a range. If a shared tap wrote objectEntry, its fromSharedGlob is set and it
		// covers only the first range. Otherwise it covers the entire object. A missing entry has a pathHash of 0.
		listedEntry, objectEntry := newestStored(f.path), newestStored(f.object.Path)
		// statHash is a hash of the object's metadata, which an entry stores only if its range or object was read to the end.
		// Equal hashes therefore show that the entry is complete, and that the object has not changed.
		complete := objectEntry.statHash == f.statHash
		switch isSplittable := f.object.Size > rangeBytes && text.CanStartAtAnyLine(hm.tap.Config) && text.CompressionByName(f.object.Path) == ""; {
		// The object is divided as before, or has no earlier progress that conflicts, so its entry carries over as it is.
		case !isSplittable || objectEntry.fromSharedGlob == f.object.isRange() && objectEntry.pathHash != 0 || objectEntry.pathHash == 0 && f.object.isRange():
			if listedEntry.pathHash != 0 {
				history.files[f.pathHash] = listedEntry.Entry
			}
			continue
		// The object was read in ranges, and is now read in one piece. Add up the progress of all its ranges in objectEntry.
		case !f.object.isRange():
			for start := rangeBytes; start < f.object.Size; start += rangeBytes {
				other := newestStored(rangePathOf(f.object.Path, start))
				complete = complete && other.statHash == f.statHash
				objectEntry.size += other.size
			}
		}
		switch {
		case complete:
			// The object was read completely. The statHash of the new entry says so, and the entry needs no size or checksum.
			history.files[f.pathHash] = f.newEntry(0, 0)
		case objectEntry.size > 0 && objectEntry.ctime >= f.ctime:
			return history, unsafeEditError("the tap divides its objects differently than before, and has read only a part of %s", f.object.Path)
		}
	}
	return history, nil
}
