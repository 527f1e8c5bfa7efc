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

// A historyMigration, which carries a role's progress over an edit of its tap, works with history entries that describe
// entire files. This file converts between those entries and the other forms of progress: the offsets of followers, and
// the entries of byte ranges.

// keyPassHistory is the key in a glob's offset store that holds an encoded readHistory. It keeps the entries of files
// that cannot be followed, such as compressed ones, in case a later edit removes follow.
const keyPassHistory = "\x00p"

// encodeForFollower returns the encoded offset store with which a following tap continues. Each file starts at its
// value in offsets, or else just after its entry in history. own is the stored progress of the tap's own partition.
func (hm *historyMigration) encodeForFollower(ctx context.Context, own connector.PartitionProgress, files []listedFile,
	history readHistory, offsets map[string]fileOffset) ([]byte, error) {
	store := offsetStore{format: hm.format, entries: make(map[string]string)}
	if hm.format == formatGlob {
		store.entries = hm.globMetadata
	}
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
		case hm.fromEnd && cmp.Or(platform.BirthTime(f.path), f.ctime) < int64(trackedSince): // The file existed when the tap first started.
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

// addRetiredOffset stores e in a glob's offset store under the file's identity instead of its path, like the offset of a
// file that the glob has finished with. Whichever follower opens the file then continues at that offset.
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
	switch converted := prefix.splitsJSON || hm.tap.cfg.JSONPath != ""; {
	case err != nil || !prefix.matches(e):
		return fileOffset{}, err
	case !converted:
		stored.offset = prefix.end.offset
		// Tell the follower if the text may end within a line or a multi-line event.
		stored.atPassEnd = prefix.lastLineEnd != prefix.end || hm.tap.cfg.Events != nil
	// The file has more text after the part that was read.
	case len(prefix.lookahead) > 0:
		return fileOffset{}, unsafeEditError("the tap has got follow, and has read a part of %s as JSON that is not in lines", f.path)
	default:
		stored.offset = in.size
	}
	stored.partitionOffset = stored.offset
	stored.trailingSum = in.checksumAt(stored.offset)
	stored.eventOverlap = e.eventOverlap
	return stored, nil
}

// mergeRangeEntries combines the stored entries (observations) of a file's byte ranges into one entry, and reports
// whether the file still has their text. It fails if there are gaps between the parts that were read.
func (hm *historyMigration) mergeRangeEntries(ctx context.Context, f listedFile, observations []fileObservation) (e historyEntry, matches bool, err error) {
	key := observations[0].pathHash
	observations = slices.DeleteFunc(slices.Clone(observations), func(obs fileObservation) bool { return obs.fileRange == nil || obs.pathHash != key })
	slices.SortStableFunc(observations, func(a, b fileObservation) int { return cmp.Compare(a.fileRange.start, b.fileRange.start) })
	var size int64
	isParquet, prevIncomplete := IsParquet(f.path), false
	for i, obs := range observations {
		start := size
		if isParquet { // The text of each Parquet range starts at offset 0.
			start = 0
		}
		prefix, _ := scanPrefix(ctx, text.WithRowGroupRange(hm.tap.cfg, obs.fileRange.start, obs.fileRange.end), nil, f.path, start, obs.size)
		contiguous := i == 0 && obs.fileRange.start == 0 || i > 0 && obs.fileRange.start == observations[i-1].fileRange.end
		switch {
		case i == 0 && contiguous && !prefix.matches(obs.historyEntry):
			return e, false, nil
		case !contiguous || !prefix.matches(obs.historyEntry) || prevIncomplete:
			return e, false, unsafeEditError("the tap's input has changed, and several nodes have read parts of %s with gaps between them", f.path)
		}
		size += obs.size - start
		prevIncomplete = isParquet && len(prefix.lookahead) > 0
	}
	prefix, err := scanPrefix(ctx, hm.tap.cfg, nil, f.path, 0, size)
	return historyEntry{fileFingerprint: fileFingerprint{f.pathHash, f.ctime, 0}, size: size,
		crc: prefix.end.fullCRC, rotationIdentity: f.rotationIdentity}, true, err
}

// historyForRange returns the encoded history of the range own, given the history of the entire file.
func (t *rangesTap) historyForRange(ctx context.Context, own connector.PartitionProgress, fileHistory readHistory) ([]byte, error) {
	e, known := fileHistory.files[hashPath(t.path)]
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

// matchObjects is matchFiles for objects, which are never renamed. The difficulty is that a shared tap reads a large
// object in ranges, and any other tap in one piece. Progress carries over from one to the other only for an object that
// was read completely.
func (hm *historyMigration) matchObjects(files []listedFile) (readHistory, error) {
	history := readHistory{files: make(map[uint64]historyEntry)}
	newestObservation := func(path string) (obs fileObservation) {
		if observations := hm.byPathHash[hashPath(path)]; len(observations) > 0 {
			obs = observations[len(observations)-1]
		}
		return obs
	}
	rangeBytes := hm.tap.objects.rangeBytes
	for _, f := range files {
		obs, firstRange := newestObservation(f.path), newestObservation(f.object.Path)
		complete := firstRange.statHash == f.statHash
		switch isSplittable := f.object.Size > rangeBytes && text.CanStartAtAnyLine(hm.tap.cfg) && text.CompressionByName(f.object.Path) == ""; {
		// The object is divided as before, or has no earlier progress that conflicts, so its entry carries over as it is.
		case !isSplittable || firstRange.fromSharedGlob == f.object.isRange() && firstRange.pathHash != 0 || firstRange.pathHash == 0 && f.object.isRange():
			if obs.pathHash != 0 {
				history.files[f.pathHash] = obs.historyEntry
			}
			continue
		case !f.object.isRange():
			for start := rangeBytes; start < f.object.Size; start += rangeBytes {
				other := newestObservation(rangePathOf(f.object.Path, start))
				complete = complete && other.statHash == f.statHash
				firstRange.size += other.size
			}
		}
		switch {
		case complete:
			// The object was read completely. An entry with its fingerprint says so, and needs no size or checksum.
			history.files[f.pathHash] = f.newEntry(0, 0)
		case firstRange.size > 0 && firstRange.ctime >= f.ctime:
			return history, unsafeEditError("the tap divides its objects otherwise than before, and has read only a part of %s", f.object.Path)
		}
	}
	return history, nil
}
