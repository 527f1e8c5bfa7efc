package read

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/text"
)

// When an edit changes how a file tap reads, a historyMigration carries the role's progress over. Progress is stored in
// one of three forms, and this file converts between them:
//
//   - A tap that reads each file once has a readHistory, with one historyEntry for each file: the size and checksum of
//     the text that was read.
//   - A tap that follows files has an offsetStore, with one fileOffset for each file.
//   - A shared tap, whose input several nodes divide, splits large files into byte ranges and has an entry for each.
//
// A fileObservation is what one stored partition says about one file, in any of these forms.

// keyPassHistory is a key in the offsetStore of a followed glob. Its value is an encoded readHistory with the entries of
// files that cannot be followed, such as compressed ones. They are needed again if a later edit removes follow.
const keyPassHistory = "\x00p"

// encodeForFollower returns the encoded offset store with which a following tap continues. Each file starts at its
// value in offsets, or else just after its entry in history. own is the stored progress of the tap's own partition.
func (hm *historyMigration) encodeForFollower(ctx context.Context, own connector.PartitionProgress, files []listedFile,
	history readHistory, offsets map[string]fileOffset) ([]byte, error) {
	store := offsetStore{format: hm.format, entries: make(map[string]string)}
	if hm.format == formatGlob {
		store.entries = hm.globMetadata
	}
	// globMetadata holds the store's entries that belong to no file, such as the time since which the glob is followed.
	trackedSince, _ := binary.Uvarint([]byte(hm.globMetadata[keyTrackedSince]))
	unfollowable := readHistory{files: make(map[uint64]historyEntry)}
	for _, f := range files {
		stored, hasOffset := offsets[f.path]
		e, hasEntry := history.files[f.pathHash]
		switch {
		// The offset is that of a file that has been rotated since, and the entry is that of the file now at the path.
		case hasOffset && hasEntry && stored.inode != f.inode && hm.format == formatGlob:
			if err := hm.addRetiredOffset(ctx, store, f, e); err != nil {
				return nil, err
			}
		case hasOffset:
		case hasEntry && text.CompressionByName(f.path) != "":
			unfollowable.files[f.pathHash] = e
		case hasEntry:
			var err error
			if stored, err = hm.entryToOffset(ctx, f, e); err != nil {
				return nil, err
			}
		// The tap starts at the end of its input (fromEnd), and the file existed when it first started, so skip its content.
		case hm.fromEnd && cmp.Or(platform.BirthTime(f.path), f.ctime) < int64(trackedSince):
			stored = endOffset(f.path)
		}
		if stored.inode != 0 && hm.format == formatGlob {
			store.entries[f.path] = string(stored.appendTo(nil))
		} else if stored.inode != 0 {
			store.entries[keySingleFile] = string(stored.appendTo(nil))
		}
	}
	if hm.format == formatGlob && len(unfollowable.files) > 0 {
		store.entries[keyPassHistory] = string(unfollowable.encode())
	}
	store.addDeparted(history.departed...)
	// own.Ledger is the partition's stored read history.
	if len(own.Ledger) == 0 && len(offsets)+len(history.files) == 0 {
		return nil, nil // The input is entirely new, so the tap's `from` setting applies.
	}
	return hm.followTapFor(own).saveOffsets(store)
}

// addRetiredOffset converts e to an offset, and stores that as retired. A retired offset is keyed by the file's identity
// instead of its path, as is done when a glob has finished with a file. Whichever follower opens the file then continues
// at that offset.
func (hm *historyMigration) addRetiredOffset(ctx context.Context, store offsetStore, f listedFile, e historyEntry) error {
	stored, err := hm.entryToOffset(ctx, f, e)
	if stored.inode != 0 {
		stored.retiredAt = time.Now().Unix()
		store.entries[stored.id().retiredKey()] = string(stored.appendTo(nil))
	}
	return err
}

// entryToOffset returns the offset just after the text that e records as read. It returns the zero value if the file
// has different text now.
func (hm *historyMigration) entryToOffset(ctx context.Context, f listedFile, e historyEntry) (fileOffset, error) {
	in, err := openUncompressed(f.path)
	if err != nil {
		return fileOffset{}, nil // The follower reports why it cannot read the file.
	}
	defer in.Close()
	stored := in.lastLineEnd()
	prefix, err := scanRecordedPrefix(ctx, hm.tap.cfg, nil, f.path, e)
	// A tap that reformats JSON into one document per line has offsets in its text that are not offsets in the file.
	switch reformatsJSON := prefix.splitsJSON || hm.tap.cfg.JSONPath != ""; {
	case err != nil || !prefix.matches(e):
		return fileOffset{}, err
	case !reformatsJSON:
		stored.offset = prefix.end.offset
		// The offset comes from a pass, which unlike a follower may stop within a line or a multi-line event. atPassEnd warns
		// the follower that this may have happened.
		stored.atPassEnd = prefix.lastLineEnd != prefix.end || hm.tap.cfg.Events != nil
	// The file has more text after the part that was read.
	case len(prefix.lookahead) > 0:
		return fileOffset{}, unsafeEditError("the tap has got follow, and has read a part of %s as JSON that is not in lines", f.path)
	default:
		stored.offset = in.size
	}
	stored.partitionOffset = stored.offset
	stored.trailingSum = in.checksumAt(stored.offset)
	// eventOverlap counts the bytes after the offset that were already emitted as part of a multi-line event.
	stored.eventOverlap = e.eventOverlap
	return stored, nil
}

// mergeRangeEntries combines the stored entries of a file's byte ranges into one entry for the entire file, and reports
// whether the file still has their text. It fails if there are gaps between the parts that were read.
func (hm *historyMigration) mergeRangeEntries(ctx context.Context, f listedFile, entries []fileObservation) (e historyEntry, matches bool, err error) {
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
		prefix, _ := scanPrefix(ctx, text.WithRowGroupRange(hm.tap.cfg, entry.fileRange.start, entry.fileRange.end), nil, f.path, start, entry.size)
		contiguous := i == 0 && entry.fileRange.start == 0 || i > 0 && entry.fileRange.start == entries[i-1].fileRange.end
		switch {
		case i == 0 && contiguous && !prefix.matches(entry.historyEntry):
			return e, false, nil
		case !contiguous || !prefix.matches(entry.historyEntry) || prevIncomplete:
			return e, false, unsafeEditError("the tap's input has changed, and several nodes have read parts of %s with gaps between them", f.path)
		}
		size += entry.size - start
		prevIncomplete = isParquet && len(prefix.lookahead) > 0
	}
	prefix, err := scanPrefix(ctx, hm.tap.cfg, nil, f.path, 0, size)
	return historyEntry{fileFingerprint: fileFingerprint{f.pathHash, f.ctime, 0}, size: size,
		crc: prefix.end.fullCRC, rotationIdentity: f.rotationIdentity}, true, err
}

// historyForRange derives the encoded read history of one byte range from fileHistory, that of the entire file. own is
// the stored progress of the range's partition, and own.Ledger is its read history so far.
func (t *rangesTap) historyForRange(ctx context.Context, own connector.PartitionProgress, fileHistory readHistory) ([]byte, error) {
	e, known := fileHistory.files[hashPath(t.path)]
	// Discard a stored history that is not an encoded readHistory, such as the offsets of a follower.
	if historyFormat(own) != formatPass {
		own.Ledger = readHistory{}.encode()
	}
	if !known {
		return own.Ledger, nil
	}
	src, f, err := t.openSource(own.Partition)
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
	case src.file.parquetReader() != nil && len(scan.lookahead) > 0:
		return nil, unsafeEditError("the tap has become shared, and has read only some rows of %s", t.path)
	case src.file.parquetReader() == nil && e.size <= src.lineStart:
		return own.Ledger, nil
	case src.end >= 0:
		end, err := (&rangeSource{byteRange: byteRange{src.end, -1}, file: src.file}).findFirstLine()
		if err != nil {
			return nil, err
		}
		e.size = min(e.size, end)
	}
	prefix, err := scanPrefix(ctx, src.cfg, nil, t.path, src.lineStart, e.size)
	e = historyEntry{fileFingerprint: fileFingerprint{f.pathHash, f.ctime, 0}, size: prefix.end.offset,
		crc: prefix.end.fullCRC, rotationIdentity: f.rotationIdentity}
	return updateRangeHistory(own.Ledger, e), err
}

// matchObjects builds the read history for the listed objects of an object store, by finding the stored entry of each.
// Objects are never renamed, so an entry is found by its path.
//
// A shared tap lists each byte range of a large object separately, and any other tap lists the object once. Progress
// carries over from one to the other only for an object that was read completely.
func (hm *historyMigration) matchObjects(files []listedFile) (readHistory, error) {
	history := readHistory{files: make(map[uint64]historyEntry)}
	newestStored := func(path string) (entry fileObservation) {
		if entries := hm.byPathHash[hashPath(path)]; len(entries) > 0 {
			entry = entries[len(entries)-1]
		}
		return entry
	}
	rangeBytes := hm.tap.objects.rangeBytes
	for _, f := range files {
		// ownEntry belongs to f, which is an object or one range of it. objectEntry is stored under the object's plain path. It
		// covers the entire object, or only the first range if a shared tap wrote it (fromSharedGlob).
		ownEntry, objectEntry := newestStored(f.path), newestStored(f.object.Path)
		// An equal statHash shows that the entry covers all of its range or object, and that the object has not changed.
		complete := objectEntry.statHash == f.statHash
		switch isSplittable := f.object.Size > rangeBytes && text.CanStartAtAnyLine(hm.tap.cfg) && text.CompressionByName(f.object.Path) == ""; {
		// The object is divided as before, or has no earlier progress that conflicts, so its entry carries over as it is.
		case !isSplittable || objectEntry.fromSharedGlob == f.object.isRange() && objectEntry.pathHash != 0 || objectEntry.pathHash == 0 && f.object.isRange():
			if ownEntry.pathHash != 0 {
				history.files[f.pathHash] = ownEntry.historyEntry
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
			// The object was read completely. An entry with its fingerprint says so, and needs no size or checksum.
			history.files[f.pathHash] = f.newEntry(0, 0)
		case objectEntry.size > 0 && objectEntry.ctime >= f.ctime:
			return history, unsafeEditError("the tap divides its objects otherwise than before, and has read only a part of %s", f.object.Path)
		}
	}
	return history, nil
}
