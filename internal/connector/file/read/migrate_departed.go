package read

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"
	"strings"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// When an edit of a tap renames its partitions, a historyMigration carries over what the tap has read. This file handles
// departed files: those that were read, and then rotated or moved away from their path. The edited pattern may match
// such a file under its new path, and it must not be read twice. Read histories therefore keep a short list of departed
// files, which this code matches against the tap's current files by inode, name and content.
//
// Each old partition has stored how far it has read each of its files. A fileObservation is one such entry: either an
// entry of a read history, or the offset of a follower. Several partitions can have one for the same path. A partition's
// "own" observations are those of the partition that is being migrated.

// asDeparted describes the observed file as departed.
func (o fileObservation) asDeparted() departedFile {
	if o.followerOffset != nil {
		return o.followerOffset.asDeparted(o.pathHash)
	}
	return o.historyEntry.asDeparted()
}

// recordUnchosenAsDeparted adds to the departed files the observations that may describe an earlier file at the path of
// f. observations are all those of that path, chosen is the one that the caller has selected for f, and chosenMatches
// reports whether it fits the content of f.
func (hm *historyMigration) recordUnchosenAsDeparted(f listedFile, observations []fileObservation, chosen fileObservation, chosenMatches bool) {
	for _, obs := range observations {
		departed := obs.asDeparted()
		// Skip observations of f itself, which come from the same partition as chosen (seq) or have the inode of f. Also skip
		// those of a byte range that does not begin the file.
		if chosenMatches && (obs.seq == chosen.seq || departed.inodeHash == f.inodeHash) || obs.fileRange != nil && obs.fileRange.start > 0 {
			continue
		}
		if obs.isOwn {
			hm.ownDeparted = append(hm.ownDeparted, departed)
		}
		// noticedAt is when the departure was noticed. This file may still exist, so a file with the same text may be a new
		// copy. A zero time excludes it from the matching by exact text.
		departed.noticedAt = 0
		hm.departed = append(hm.departed, departed)
	}
}

// departedToKeep returns the departed files for the partition's new history. That history overwrites the only copy of
// the partition's own observations, so those whose path has no file at present are kept as departed too.
func (hm *historyMigration) departedToKeep() departedList {
	departed := hm.ownDeparted
	for _, obs := range hm.ownObservations {
		if !hm.listedPaths[obs.pathHash] {
			departed = append(departed, obs.asDeparted())
		}
	}
	return departedList{}.withFiles(hm.tap.departedLimit(), departed...)
}

// matchDeparted adds an entry to history for each file that starts with the text of a departed file, unless it already
// has a longer entry. It matches by inode first, then by rotated name, and finally by exact text. offsets holds the
// offsets of followed files, which get no entry.
func (hm *historyMigration) matchDeparted(ctx context.Context, files []listedFile, history readHistory, offsets map[string]fileOffset) {
	if len(hm.departed) == 0 {
		return
	}
	hm.departedByInode = make(map[uint32]departedList)
	hm.departedByPathHash = make(map[uint32]departedList)
	for _, departed := range hm.departed {
		hm.departedByInode[departed.inodeHash] = append(hm.departedByInode[departed.inodeHash], departed)
		hm.departedByPathHash[departed.pathHash] = append(hm.departedByPathHash[departed.pathHash], departed)
	}
	hm.departed = slices.DeleteFunc(hm.departed, func(departed departedFile) bool { return departed.noticedAt == 0 })
	matched := make(map[departedFile]bool)
	hasOffset := make(map[uint64]bool) // by inode
	for _, stored := range offsets {
		hasOffset[stored.inode] = true
	}
	files = slices.DeleteFunc(slices.Clone(files), func(f listedFile) bool {
		e := history.files[f.pathHash]
		// An equal statHash (inode, size and mtime) shows that the file was read to its end, and is unchanged.
		complete := e.statHash == f.statHash && e.size > 0
		for _, departed := range hm.departedByInode[e.inodeHash] {
			matched[departed] = matched[departed] || complete && departed.size == e.size
		}
		return !f.isRegular || complete || hasOffset[f.inode] && len(hm.departedByInode[rotationIdentityOf(f).inodeHash]) == 0
	})
	for i := range files {
		files[i].rotationIdentity = rotationIdentityOf(files[i]) // what survives a rename, such as a hash of the inode
	}
	for _, rule := range []func(context.Context, listedFile) departedList{hm.candidatesByInode, hm.candidatesByName, hm.candidatesBySize} {
		files = slices.DeleteFunc(files, func(f listedFile) bool {
			candidates := slices.DeleteFunc(rule(ctx, f), func(departed departedFile) bool { return matched[departed] })
			departed, end := longestDepartedPrefix(ctx, hm.tap.cfg, f.path, candidates)
			if departed.size == 0 {
				return false
			}
			matched[departed] = true
			if e, has := history.files[f.pathHash]; !hasOffset[f.inode] && (!has || e.size < departed.size || !hm.startsWith(ctx, f.path, e.asDeparted())) {
				history.files[f.pathHash] = historyEntry{fileFingerprint: fileFingerprint{f.pathHash, f.ctime, 0},
					size: end.offset, crc: end.fullCRC, rotationIdentity: f.rotationIdentity}
			}
			return true
		})
	}
}

// candidatesByInode returns the departed files that have the same inode as f.
func (hm *historyMigration) candidatesByInode(_ context.Context, f listedFile) departedList {
	if f.inodeHash == 0 {
		return nil
	}
	return slices.Clone(hm.departedByInode[f.inodeHash])
}

// candidatesByName returns the files that have departed from a log, if f is named like a rotation of that log.
func (hm *historyMigration) candidatesByName(ctx context.Context, f listedFile) (l departedList) {
	for _, logPath := range []string{logrotate.TrimCompressionExt(f.path), logrotate.OriginalPath(f.path)} {
		if logPath == "" || logPath == f.path {
			continue
		}
		fromLog := hm.departedByPathHash[uint32(hashPath(logPath))]
		// Also look under the path that the log had before its directory was moved.
		for _, m := range hm.moves {
			if rest, below := strings.CutPrefix(logPath, m.to); below {
				fromLog = slices.Concat(fromLog, hm.departedByPathHash[uint32(hashPath(m.from+rest))])
			}
		}
		stillInLog, _ := longestDepartedPrefix(ctx, hm.tap.cfg, logPath, fromLog)
		if stillInLog.size == 0 || !hm.startsWith(ctx, f.path, stillInLog) { // Otherwise f is just a copy beside the log.
			l = append(l, fromLog...)
		}
	}
	return l
}

// candidatesBySize returns the departed files of which f may be an exact copy. If f was written after they departed, it
// is new input.
func (hm *historyMigration) candidatesBySize(ctx context.Context, f listedFile) departedList {
	info, err := os.Stat(f.path)
	if err != nil {
		return nil // The reader reports the error.
	}
	older := slices.DeleteFunc(slices.Clone(hm.departed), func(departed departedFile) bool { return departed.noticedAt <= info.ModTime().UnixNano() })
	size := f.size
	if len(older) > 0 && text.CompressionByName(f.path) != "" {
		scan, _ := scanPrefix(ctx, hm.tap.cfg, nil, f.path, 0, noLimit) // The reader reports any error.
		size = scan.end.offset
	}
	return slices.DeleteFunc(older, func(departed departedFile) bool { return departed.size != size })
}

// startsWith reports whether the file at path starts with the text that was read of departed.
func (hm *historyMigration) startsWith(ctx context.Context, path string, departed departedFile) bool {
	longest, _ := longestDepartedPrefix(ctx, hm.tap.cfg, path, departedList{departed})
	return longest.size > 0
}

// longestDepartedPrefix returns the longest candidate with whose text the file at path starts, and where that text
// ends. It returns zero values if there is none. It stops silently at an error, which the reader reports later.
func longestDepartedPrefix(ctx context.Context, cfg text.Config, path string, candidates departedList) (longest departedFile, end checksummedOffset) {
	if len(candidates) == 0 {
		return longest, end
	}
	if _, err := statRegular(path); err != nil { // Opening a named pipe would block.
		return longest, end
	}
	in, err := openText(cfg, nil, path)
	if err != nil {
		return longest, end
	}
	defer in.Close()
	var scanned checksummedOffset
	buf := make([]byte, text.MinReadBytes)
	for _, departed := range slices.SortedStableFunc(slices.Values(candidates), func(a, b departedFile) int { return cmp.Compare(a.size, b.size) }) {
		for scanned.offset < departed.size {
			n, err := io.ReadFull(in, buf[:min(int64(len(buf)), departed.size-scanned.offset)])
			if err != nil || ctx.Err() != nil {
				return longest, end
			}
			scanned.advance(buf[:n])
		}
		if departed.endsAt(scanned) {
			longest = departed
			end = scanned
		}
	}
	return longest, end
}
