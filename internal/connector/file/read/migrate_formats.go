package read

import (
	"cmp"
	"context"
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
)

// When an edit changes how a file tap reads, a historyMigration carries the role's progress over. Progress is stored in
// one of three forms, and this file converts between them:
//
//   - A tap that reads each file once, in a pass, has a History. That holds one Entry for each file: the size
//     and checksum of the text that was read. The encoded form is called Format.
//   - A tap that follows files has an OffsetStore, with one Offset for each file. If the tap follows all files that
//     match a glob, the encoded form is called FormatGlob.
//   - A shared tap, whose input several nodes divide, splits large files into byte ranges and has an entry for each.
//
// A fileObservation is what one stored partition says about one file, in any of these forms.

// encodeForFollower returns the encoded offset store with which a following tap continues. Each file starts at its value in
// offsets, or else just after its entry in history. progress is what the log has stored for the partition that is being
// migrated, with its read history.
func (hm *historyMigration) encodeForFollower(ctx context.Context, progress connector.PartitionProgress, files []filelist.File,
	history readhistory.History, offsets map[string]follow.FileOffset) ([]byte, error) {
	store := hm.newOffsets
	unfollowable := readhistory.History{Files: make(map[uint64]filepos.Entry)}
	for _, f := range files {
		stored, hasOffset := offsets[f.Path]
		e, hasEntry := history.Files[f.PathHash]
		switch {
		// The file was rotated: the stored offset belongs to the file that used to be at this path, and the history entry to
		// the file that is there now. Both must be kept, but only one can be stored under the path.
		case hasOffset && hasEntry && stored.Inode != f.Inode && hm.format == follow.FormatGlob:
			retired, err := hm.entryToOffset(ctx, f, e)
			if err != nil {
				return nil, err
			}
			if retired.Inode != 0 {
				store.PutRetired(retired)
			}
		case hasOffset:
		case hasEntry && fileformat.Compression(f.Path) != "":
			unfollowable.Files[f.PathHash] = e
		case hasEntry:
			var err error
			if stored, err = hm.entryToOffset(ctx, f, e); err != nil {
				return nil, err
			}
		// The tap is set to skip the content that existed when it first started, and this file is that old.
		case hm.fromEnd && cmp.Or(platform.BirthTime(f.Path), f.Ctime) < store.TrackedSince():
			stored = follow.EndOffset(f.Path)
		}
		if stored.Inode != 0 {
			store.Put(f.Path, stored)
		}
	}
	if hm.format == follow.FormatGlob && len(unfollowable.Files) > 0 {
		store.SetUnfollowable(unfollowable.Encode())
	}
	// Also carry over the record of departed files, those that were read and have since been moved or rotated away.
	store.AddDeparted(history.Departed...)
	if len(progress.ReadHistory) == 0 && len(offsets)+len(history.Files) == 0 {
		return nil, nil // The input is entirely new, so the tap's `from` setting applies.
	}
	return hm.followTapFor(progress).SaveOffsets(store)
}

// entryToOffset returns the offset just after the text that e records as read. It returns the zero value if the file
// has different text now.
func (hm *historyMigration) entryToOffset(ctx context.Context, f filelist.File, e filepos.Entry) (follow.FileOffset, error) {
	in, err := inputfile.OpenUncompressed(f.Path)
	if err != nil {
		return follow.FileOffset{}, nil // The follower reports why it cannot read the file.
	}
	defer in.Close()
	stored := follow.OffsetAfterLastLine(in)
	prefix, err := inputfile.ScanRecordedPrefix(ctx, hm.tap.Config, nil, f.Path, e)
	// A tap may reformat JSON into one document per line. Offsets in the resulting text are not offsets in the file, so
	// they can be converted only if the file was read to its end.
	switch reformatsJSON := prefix.SplitsJSON() || hm.tap.Config.JSONPath != ""; {
	case err != nil || !prefix.Matches(e):
		return follow.FileOffset{}, err
	case !reformatsJSON:
		stored.Offset = prefix.End.Offset
		// The offset comes from a pass, which unlike a follower may stop within a line or a multi-line event. AtPassEnd warns
		// the follower that this may have happened.
		stored.AtPassEnd = prefix.LastLineEnd != prefix.End || hm.tap.Config.Events != nil
	// lookahead holds the characters that follow the part that was read, so the file was not read to its end.
	case len(prefix.Lookahead) > 0:
		return follow.FileOffset{}, unsafeEditError("the tap now has follow, but has read a part of %s as JSON that is not in lines", f.Path)
	default:
		stored.Offset = in.Size
	}
	// Complete the position. partitionOffset counts the bytes before it in the partition, and TrailingSum is a checksum of
	// the text just before it, by which the follower verifies that the file is the same.
	stored.PartitionOffset = stored.Offset
	stored.TrailingSum = in.ChecksumAt(stored.Offset)
	// If the multi-line events of stdout and stderr are interleaved, some bytes after the offset may already have been
	// emitted. EventOverlap counts them.
	stored.EventOverlap = e.EventOverlap
	return stored, nil
}

// mergeRangeEntries combines the stored entries of a file's byte ranges into one entry for the entire file, and reports
// whether the file still has their text. It fails if there are gaps between the parts that were read.
func (hm *historyMigration) mergeRangeEntries(ctx context.Context, f filelist.File, entries []fileObservation) (e filepos.Entry, matches bool, err error) {
	key := entries[0].PathHash
	entries = slices.DeleteFunc(slices.Clone(entries), func(entry fileObservation) bool { return entry.fileRange == nil || entry.PathHash != key })
	slices.SortStableFunc(entries, func(a, b fileObservation) int { return cmp.Compare(a.fileRange.Start, b.fileRange.Start) })
	var size int64
	isParquet, prevIncomplete := inputfile.IsParquet(f.Path), false
	for i, entry := range entries {
		start := size
		if isParquet { // The text of each Parquet range starts at offset 0.
			start = 0
		}
		prefix, _ := inputfile.ScanPrefix(ctx, text.WithRowGroupRange(hm.tap.Config, entry.fileRange.Start, entry.fileRange.End), nil, f.Path, start, entry.Size)
		contiguous := i == 0 && entry.fileRange.Start == 0 || i > 0 && entry.fileRange.Start == entries[i-1].fileRange.End
		switch {
		case i == 0 && contiguous && !prefix.Matches(entry.Entry):
			return e, false, nil
		case !contiguous || !prefix.Matches(entry.Entry) || prevIncomplete:
			return e, false, unsafeEditError("the tap's input has changed, and several nodes have read parts of %s with gaps between them", f.Path)
		}
		size += entry.Size - start
		prevIncomplete = isParquet && len(prefix.Lookahead) > 0
	}
	prefix, err := inputfile.ScanPrefix(ctx, hm.tap.Config, nil, f.Path, 0, size)
	return f.PartialEntry(size, prefix.End.FullCRC), true, err
}

// historyForRange derives the encoded read history of one byte range from fileHistory, that of the entire file. progress is
// what the log has stored for the range's partition.
func (t *rangesTap) historyForRange(ctx context.Context, progress connector.PartitionProgress, fileHistory readhistory.History) ([]byte, error) {
	e, known := fileHistory.Files[filepos.HashPath(t.path)]
	// Discard a stored history that is not an encoded History, such as the offsets of a follower.
	if follow.FormatOf(progress) != readhistory.Format {
		progress.ReadHistory = readhistory.History{}.Encode()
	}
	if !known {
		return progress.ReadHistory, nil
	}
	src, f, err := t.openSource(progress.Partition)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	scan, err := inputfile.ScanRecordedPrefix(ctx, t.cfg, nil, t.path, e)
	switch {
	case err != nil:
		return nil, err
	case !scan.Matches(e):
		return fileHistory.Encode(), nil // The range's reader will find that the file was replaced.
	case src.file.IsParquet() && len(scan.Lookahead) > 0:
		return nil, unsafeEditError("the tap has become shared, and has read only some rows of %s", t.path)
	// Reading had not reached the first line of this range.
	case !src.file.IsParquet() && e.Size <= src.lineStart:
		return progress.ReadHistory, nil
	// The range ends before the end of the file. Its history covers no more than the lines up to the first one of the next
	// range.
	case src.End >= 0:
		end, err := (&rangeSource{ByteRange: filelist.ByteRange{Start: src.End, End: -1}, file: src.file}).findFirstLine()
		if err != nil {
			return nil, err
		}
		e.Size = min(e.Size, end)
	}
	prefix, err := inputfile.ScanPrefix(ctx, src.cfg, nil, t.path, src.lineStart, e.Size)
	e = f.PartialEntry(prefix.End.Offset, prefix.End.FullCRC)
	return updateRangeHistory(progress.ReadHistory, e), err
}

// matchObjects builds the read history for the listed objects of an object store, by finding the stored entry of each.
// Objects are never renamed, so an entry is found by its path.
//
// A shared tap lists each byte range of a large object separately, and any other tap lists the object once. Progress
// carries over from one to the other only for an object that was read completely.
func (hm *historyMigration) matchObjects(files []filelist.File) (readhistory.History, error) {
	history := readhistory.History{Files: make(map[uint64]filepos.Entry)}
	newestStored := func(path string) (entry fileObservation) {
		if entries := hm.byPathHash[filepos.HashPath(path)]; len(entries) > 0 {
			entry = entries[len(entries)-1]
		}
		return entry
	}
	rangeBytes := hm.tap.Objects.RangeBytes
	for _, f := range files {
		// f is an object, or one range of an object, and listedEntry is the entry stored under f's own name. objectEntry is
		// stored under the object's path, without a range. If a shared tap wrote objectEntry, its fromSharedGlob is set and it
		// covers only the first range. Otherwise it covers the entire object. A missing entry has a pathHash of 0.
		listedEntry, objectEntry := newestStored(f.Path), newestStored(f.Object.Path)
		// statHash is a hash of the object's metadata, which an entry stores only if its range or object was read to the end.
		// Equal hashes therefore show that the entry is complete, and that the object has not changed.
		complete := objectEntry.StatHash == f.StatHash
		switch isSplittable := f.Object.Size > rangeBytes && text.CanStartAtAnyLine(hm.tap.Config) && fileformat.Compression(f.Object.Path) == ""; {
		// The object is divided as before, or has no earlier progress that conflicts, so its entry carries over as it is.
		case !isSplittable || objectEntry.fromSharedGlob == f.Object.IsRange() && objectEntry.PathHash != 0 || objectEntry.PathHash == 0 && f.Object.IsRange():
			if listedEntry.PathHash != 0 {
				history.Files[f.PathHash] = listedEntry.Entry
			}
			continue
		// The object was read in ranges, and is now read in one piece. Add up the progress of all its ranges in objectEntry.
		case !f.Object.IsRange():
			for start := rangeBytes; start < f.Object.Size; start += rangeBytes {
				other := newestStored(filelist.RangePathOf(f.Object.Path, start))
				complete = complete && other.StatHash == f.StatHash
				objectEntry.Size += other.Size
			}
		}
		switch {
		case complete:
			// The object was read completely. The statHash of the new entry says so, and the entry needs no size or checksum.
			history.Files[f.PathHash] = f.NewEntry(0, 0)
		case objectEntry.Size > 0 && objectEntry.Ctime >= f.Ctime:
			return history, unsafeEditError("the tap divides its objects differently than before, and has read only a part of %s", f.Object.Path)
		}
	}
	return history, nil
}
