package read

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file builds the read history of a partition after its tap was edited. A read history records which files have
// been read, and how far. ../DESIGN.md has the rules.
//
// Progress is stored in two forms. A tap without the key "follow" stores a Entry for each file, with the size and
// checksum of the text that it has read. A following tap stores a Offset for each file, in a map called its offset
// store.
//
// A tap can divide its input into partitions in two ways. It may split a large file into byte ranges, each of which has
// an entry of its own. Or several nodes may share a glob, whose files are then hashed by path into buckets. Each range
// or bucket is a partition.

// fileObservation says how far one current or previous partition of the role has read one file. It holds either a
// history entry or a follower's offset, and records which partition that came from.
type fileObservation struct {
	filepos.Entry                      // if followerOffset is set, only pathHash is filled in
	followerOffset *follow.FileOffset  // set if the partition followed the file
	fileRange      *filelist.ByteRange // set if the entry describes a range
	fromSharedGlob bool                // the partition was one bucket of a shared glob
	seq            int                 // higher for a partition that was read later
	isOwn          bool                // comes from the partition being migrated
}

// historyMigration works out how much of a partition's files the role read before the edit, when its tap may have had
// other partitions or stored its progress in the other form. It has three steps:
//
//  1. addProgress collects the observations of all partitions, oldest first.
//  2. matchFiles gives each current file the newest observation that still describes the file's content. It looks under
//     the file's path, and then under its path before a directory move. After that it looks for files that were rotated,
//     moved or copied.
//  3. The result is encoded in the history format that the edited tap reads.
type historyMigration struct {
	positionMigrator
	pipelineDir string // directory of the pipeline file

	byPathHash map[uint64][]fileObservation // oldest first
	byInode    map[uint64]fileObservation   // the newest follower offset of each inode
	baseDirs   []string                     // base directories of all partitions' patterns
	patterns   []string                     // patterns of all partitions
	newOffsets follow.OffsetStore           // the result for a following tap, which encodeForFollower completes

	// A departed file is one that was read, and has since been moved or rotated away from its path.
	departed           filepos.DepartedList
	ownDeparted        filepos.DepartedList            // departed files of the partition being migrated
	ownObservations    []fileObservation               // observations that come from the partition being migrated
	departedByInode    map[uint32]filepos.DepartedList // an index of departed, by the hash of the inode
	departedByPathHash map[uint32]filepos.DepartedList // an index of departed, by the hash of the former path

	listedPaths map[uint64]bool // path hashes of the tap's current files, in all partitions
	moves       []dirMove       // directories that appear to have been moved or copied
}

func (pm positionMigrator) newMigration(pipelineDir string) historyMigration {
	return historyMigration{positionMigrator: pm, pipelineDir: pipelineDir, byPathHash: make(map[uint64][]fileObservation),
		byInode: make(map[uint64]fileObservation), newOffsets: follow.NewOffsetStore(pm.format)}
}

// MergeHistories implements connector.PositionMigrator. ownProgress is the stored progress of the partition being
// migrated, and laterProgress that of the partitions that were read after it. The result is one encoded history that
// combines them.
func (pm positionMigrator) MergeHistories(ctx context.Context, dir string, ownProgress connector.PartitionProgress,
	laterProgress []connector.PartitionProgress) ([]byte, error) {
	hm := pm.newMigration(dir)
	// pm.ranges is set if the partition is a byte range of a file. Any later progress on that file covers all its ranges,
	// and so replaces the progress of this one.
	includeOwn := pm.ranges == nil || len(laterProgress) == 0
	if includeOwn {
		laterProgress = append([]connector.PartitionProgress{ownProgress}, laterProgress...)
	}
	for seq, progress := range laterProgress {
		if err := hm.addProgress(ctx, progress, seq, includeOwn && seq == 0); err != nil {
			return nil, err
		}
	}
	// If the tap reads an object store such as S3, list its objects first. Here and below, the argument false allows a recent
	// listing to be reused.
	if err := pm.tap.RefreshObjects(ctx, false); err != nil {
		return nil, err
	}
	// The listing of the tap's current files is divided into buckets, one for each partition.
	bucket, _ := pm.tap.BucketOfPartition(ownProgress.Partition)
	l, err := pm.tap.Listing(false)
	if err != nil {
		return nil, err
	}
	// Format is the history format of a tap without "follow".
	if len(ownProgress.ReadHistory) == 0 && pm.format == readhistory.Format && l.NoMatchErr != nil && !pm.tap.Config.Watch && !slices.ContainsFunc(hm.baseDirs, isMissing) {
		// The pattern has never been read and matches no file, which is an error. Opening the partition will report it.
		return nil, nil
	}
	files := l.Buckets[bucket]
	// FormatFileAcked means that the tap follows one file, which may be missing in the middle of a rotation.
	if pm.format == follow.FormatFileAcked && len(files) == 0 {
		files = []filelist.File{{Path: pm.tap.Path, Fingerprint: filepos.Fingerprint{PathHash: filepos.HashPath(pm.tap.Path)}}}
	}
	history, offsets, err := hm.matchFiles(ctx, files, l)
	switch {
	case err != nil:
		return nil, err
	case pm.format != readhistory.Format:
		return hm.encodeForFollower(ctx, ownProgress, files, history, offsets)
	case pm.ranges != nil:
		return pm.ranges.historyForRange(ctx, ownProgress, history)
	}
	updated := history.Encode()
	// The node keeps a complete copy of the history, because the Raft log may have space for only part of it. An error can be
	// ignored, since the next pass saves the copy again, or warns.
	_ = pm.tap.localHistory.Save(ownProgress.Partition, ownProgress.ReadHistory, updated)
	return updated, nil
}

// unsafeEditError returns the error for an edit after which it is impossible to tell which lines were read.
func unsafeEditError(format, input string) error {
	reason := fmt.Sprintf(format, input)
	return &stream.ConfigError{Err: fmt.Errorf("%s, so lines would be read twice or skipped: undo the edit, or start over with --from-start", reason)}
}

// addProgress collects the observations in one partition's progress, which must be later than all progress added so far.
func (hm *historyMigration) addProgress(ctx context.Context, progress connector.PartitionProgress, seq int, isOwn bool) error {
	encoded, err := hm.AckedHistory(ctx, progress) // For old releases, which stored only a position, this derives a history.
	if err != nil {
		return err
	}
	spec := hm.parsePartitionName(progress.Partition)
	if !slices.Contains(hm.baseDirs, spec.baseDir()) {
		hm.baseDirs = append(hm.baseDirs, spec.baseDir())
	}
	if !slices.Contains(hm.patterns, spec.patterns[0]) || len(spec.patterns) > 1 {
		hm.patterns = append(hm.patterns, spec.patterns...)
	}
	store := hm.followTapFor(progress).LoadOffsets(encoded)
	// encoded may be a following tap's offset store. If the tap once ran without "follow", the history
	// from that time is embedded in the store.
	if store.IsStored() {
		encoded = store.Unfollowable()
	}
	history, err := readhistory.Decode((&readhistory.LocalStore{Dir: hm.tap.Config.LedgerDir}).Restore(progress.Partition, encoded))
	// LostEntries and truncated both mean that the stored progress lacks some of the files that were read.
	if err != nil || history.LostEntries != nil || store.IsTruncated() {
		return unsafeEditError("the tap's input has changed from %s, and this node lacks the full list of the files that were read there", progress.Partition)
	}
	departed := append(history.Departed, store.Departed()...)
	hm.departed = append(hm.departed, departed...)
	if isOwn {
		hm.ownDeparted = departed
	}
	for _, e := range history.Files {
		hm.addObservation(fileObservation{Entry: e, fileRange: spec.fileRange, fromSharedGlob: spec.bucketSuffix != "", seq: seq, isOwn: isOwn})
	}
	hm.newOffsets.InheritGlobState(store)
	for path, stored := range store.AckedOffsets {
		obs := fileObservation{Entry: filepos.Entry{Fingerprint: filepos.Fingerprint{PathHash: filepos.HashPath(cmp.Or(path, progress.Partition))}},
			followerOffset: &stored, seq: seq, isOwn: isOwn}
		// The offset of a file that a followed glob has finished with (retired) belongs to no path, only to its inode.
		if stored.RetiredAt == 0 {
			hm.addObservation(obs)
		}
		if other, known := hm.byInode[stored.Inode]; !known || other.seq < seq || other.followerOffset.Offset < stored.Offset {
			hm.byInode[stored.Inode] = obs
		}
	}
	return nil
}

func (hm *historyMigration) addObservation(obs fileObservation) {
	hm.byPathHash[obs.PathHash] = append(hm.byPathHash[obs.PathHash], obs)
	if obs.isOwn {
		hm.ownObservations = append(hm.ownObservations, obs)
	}
}

// matchFiles gives each file the newest observation that fits it. It returns the resulting history and, for a following
// tap, the offsets by path.
func (hm *historyMigration) matchFiles(ctx context.Context, files []filelist.File, l *filelist.Listing) (readhistory.History, map[string]follow.FileOffset, error) {
	hm.listedPaths = make(map[uint64]bool)
	for _, bucket := range l.Buckets {
		for _, f := range bucket {
			hm.listedPaths[f.PathHash] = true
		}
	}
	if hm.tap.Objects != nil {
		// The tap reads from an object store, so the history is built from the observations of objects instead.
		history, err := hm.matchObjects(files)
		return history, nil, err
	}
	hm.inferDirMoves(files)
	if text.TracksEachFile(hm.tap.Config) {
		history, err := hm.matchWholeFiles(ctx, files)
		return history, nil, err
	}
	offsets := make(map[string]follow.FileOffset)
	byPath, nameMatchOnly := make(map[uint64]filepos.Entry), make(map[uint64]bool)
	for _, f := range files {
		if f.IsRegular {
			// Record the hashes of the file's inode and of its path before any rotation, by which a rotated file is recognized.
			f.RotationIdentity = filelist.RotationIdentityOf(f)
		}
		// Move the observations of this path out of hm.byPathHash. Those that are not chosen may describe an earlier file of the
		// same name, which then counts as departed.
		observations := hm.takeProgress(f.Path)
		obs, matches, err := hm.chooseObservation(ctx, f, observations)
		hm.recordReplacedFiles(f, observations, obs, matches)
		switch {
		case err != nil:
			return readhistory.History{}, nil, err
		case obs.followerOffset != nil && matches:
			offsets[f.Path] = *obs.followerOffset
		case obs.followerOffset == nil && obs.PathHash != 0:
			// The observation may come from the file's path before a directory move, and describe another file of the same name.
			nameMatchOnly[f.PathHash] = !matches && obs.PathHash != f.PathHash
			obs.PathHash = f.PathHash
			byPath[f.PathHash] = obs.Entry
		}
	}
	for _, f := range files {
		// After a rotation of app.log to app.log.1, app.log may be missing, so the loop above has not visited it. Collect its
		// observations under its current path hash, including any from before a directory move, for matchRotations to find.
		for _, original := range []string{logrotate.TrimCompressionExt(f.Path), logrotate.OriginalPath(f.Path)} {
			if key := filepos.HashPath(original); original != "" && !hm.listedPaths[key] {
				hm.byPathHash[key] = hm.takeProgress(original)
			}
		}
	}
	hm.matchOffsetsByInode(ctx, files, byPath, offsets)
	history, err := hm.matchRotations(ctx, files, byPath)
	for key, e := range history.Files {
		if nameMatchOnly[key] && e == byPath[key] { // The file merely has the name of one that was read.
			delete(history.Files, key)
		}
	}
	hm.matchDeparted(ctx, files, history, offsets)
	hm.matchExactCopies(ctx, files, history, offsets)
	history.Departed = hm.departedToKeep()
	return history, offsets, err
}

// matchWholeFiles is matchFiles for `records: file`, where only its path and a move of its directory identify a file. The
// rows of moved files get their new paths.
func (hm *historyMigration) matchWholeFiles(ctx context.Context, files []filelist.File) (readhistory.History, error) {
	history, newPaths := readhistory.History{Files: make(map[uint64]filepos.Entry)}, make(map[string]string)
	for _, f := range files {
		observations := hm.takeProgress(f.Path)
		obs, matches, err := hm.chooseObservation(ctx, f, observations)
		if err != nil {
			return history, err
		}
		hm.recordReplacedFiles(f, observations, obs, matches)
		if obs.followerOffset != nil || !matches && obs.PathHash != f.PathHash {
			continue
		}
		for _, m := range hm.moves {
			if rest, below := strings.CutPrefix(f.Path, m.to); below && isMissing(m.from+rest) {
				newPaths[m.from+rest] = f.Path
			}
		}
		obs.PathHash = f.PathHash
		history.Files[f.PathHash] = obs.Entry
	}
	history.Departed = hm.departedToKeep()
	if table, role := hm.tap.table(); table != nil && len(newPaths) > 0 {
		return history, table.Update(func(tx *filetable.Tx) { tx.MoveInputs(role, newPaths) })
	}
	return history, nil
}

// maxComparedObservations is how many observations are compared with one file, since each comparison may read the file.
// Each history has absorbed all earlier ones, so older observations matter only if a path is reused again and again.
const maxComparedObservations = 4

// chooseObservation returns the newest observation that fits f, converted to the form that the tap needs. If none fits,
// it returns the newest one.
func (hm *historyMigration) chooseObservation(ctx context.Context, f filelist.File, observations []fileObservation) (_ fileObservation, matches bool, err error) {
	slices.Reverse(observations)
	for i, obs := range observations[:min(len(observations), maxComparedObservations)] {
		switch {
		// Skip a file that cannot be compared, and any further range of a file whose ranges were just merged.
		case !f.IsRegular && obs.followerOffset == nil,
			obs.fileRange != nil && i > 0 && observations[i-1].fileRange != nil && observations[i-1].PathHash == obs.PathHash:
			continue
		case obs.followerOffset != nil && hm.format != readhistory.Format:
			matches = obs.PathHash == f.PathHash || follow.CanFind(f.Path, *obs.followerOffset, hm.format == follow.FormatGlob)
		case obs.followerOffset != nil:
			if obs.Entry, matches = hm.offsetToEntry(ctx, f, *obs.followerOffset); matches {
				obs.followerOffset = nil
			}
		case obs.fileRange != nil:
			obs.Entry, matches, err = hm.mergeRangeEntries(ctx, f, observations[i:])
		case obs.StatHash == f.StatHash: // The inode, size and mtime are unchanged.
			matches = true
		default:
			prefix, _ := inputfile.ScanRecordedPrefix(ctx, hm.tap.Config, nil, f.Path, obs.Entry) // The reader reports any error.
			// lookahead holds the bytes after the recorded text. If there are none, and no decompression error (damaged) has ended
			// the scan, the file was read to its end.
			if matches = prefix.Matches(obs.Entry); matches && len(prefix.Lookahead) == 0 && !prefix.Damaged {
				obs.Entry = f.NewEntry(obs.Size, obs.CRC)
			}
		}
		if matches || err != nil {
			return obs, matches, err
		}
	}
	if len(observations) == 0 {
		return fileObservation{}, false, nil
	}
	return observations[0], false, context.Cause(ctx)
}

// offsetToEntry converts a follower's offset to a history entry for f, and reports whether f has the text before that
// offset.
func (hm *historyMigration) offsetToEntry(ctx context.Context, f filelist.File, stored follow.FileOffset) (filepos.Entry, bool) {
	if !f.IsRegular {
		return filepos.Entry{}, false
	}
	prefix, err := inputfile.ScanPrefix(ctx, inputfile.SplitNothing.Apply(hm.tap.Config), nil, f.Path, 0, stored.Offset)
	// EventOverlap counts the bytes beyond the offset that were already emitted as part of a multi-line event.
	e := f.PartialEntry(stored.Offset, prefix.End.FullCRC)
	e.EventOverlap, e.RotationIdentity = stored.EventOverlap, filelist.RotationIdentityOf(f)
	// TrailingSum is a checksum of the text just before the offset.
	return e, err == nil && prefix.End.Offset == stored.Offset && prefix.End.TrailingSum == stored.TrailingSum
}

// matchOffsetsByInode handles the follower offsets that were not matched by path. It adds an entry to byPath for each
// file that has the inode and the text of such an offset.
func (hm *historyMigration) matchOffsetsByInode(ctx context.Context, files []filelist.File, byPath map[uint64]filepos.Entry, offsets map[string]follow.FileOffset) {
	for _, stored := range offsets {
		delete(hm.byInode, stored.Inode)
	}
	for _, f := range files {
		obs, known := hm.byInode[f.Inode]
		if _, has := offsets[f.Path]; !known || has {
			continue
		}
		if e, matches := hm.offsetToEntry(ctx, f, *obs.followerOffset); matches &&
			(e.Size > byPath[f.PathHash].Size || byPath[f.PathHash].InodeHash != e.InodeHash) {
			byPath[f.PathHash] = e
		}
	}
}

// matchRotations returns the history of files after rotated ones have received the entries of their previous paths. It
// sets up a pass, the tap's normal scan, only to reuse its detection of rotations. byPath holds the entries that the
// files have under their own paths.
func (hm *historyMigration) matchRotations(ctx context.Context, files []filelist.File, byPath map[uint64]filepos.Entry) (readhistory.History, error) {
	p := &pass{tap: &filesTap{Lister: &filelist.Lister{Config: hm.tap.Config}}, listing: new(filelist.Listing), oldEntries: maps.Clone(byPath)}
	p.history.Files = maps.Clone(byPath)
	for _, f := range files {
		if !p.history.Covers(f.Fingerprint) {
			p.candidates = append(p.candidates, f)
		}
	}
	newest := make(map[uint64]filepos.Entry) // by file identity
	for _, e := range byPath {
		newest[e.FileIdentity()] = e
	}
	for key, observations := range hm.byPathHash {
		if len(observations) == 0 {
			continue
		}
		obs := observations[len(observations)-1]
		obs.PathHash = key
		other, known := newest[obs.FileIdentity()]
		known = known && obs.FileIdentity() != 0
		if obs.followerOffset != nil || obs.fileRange != nil || known && !obs.IsNewerThan(other) {
			continue
		}
		if known {
			delete(p.oldEntries, other.PathHash)
			delete(p.history.Files, other.PathHash)
		}
		// The path now belongs to another partition, so its file can be in this one only if it was renamed. The entry must
		// therefore match only by the file's identity, its inode or metadata. Give it a made-up path hash, and clear logPathHash,
		// which would let it match by a rotated name such as app.log.1.
		if hm.listedPaths[key] {
			obs.PathHash = filepos.Hash64(fmt.Append(nil, key))
			obs.LogPathHash = 0
		}
		newest[obs.FileIdentity()] = obs.Entry
		p.oldEntries[obs.PathHash] = obs.Entry
	}
	return p.history, p.matchRotatedFiles(ctx)
}
