package read

import (
	"context"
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
// A fileObservation says how far one partition has read one file. It holds either an entry of a read history, or the
// offset of a follower. A historyMigration builds the new history of one partition from the observations of several, so
// there can be many for the same path. The "own" observations are those that came from that one partition.

// asDeparted describes the observed file as departed.
func (o fileObservation) asDeparted() Departed {
	if o.followerOffset != nil {
		return o.followerOffset.asDeparted(o.pathHash)
	}
	return o.Entry.asDeparted()
}

// recordReplacedFiles records as departed the files that may have been at the path of f before f replaced them.
// observations holds all observations of that path. The caller has chosen one of them for f, and chosenMatches reports
// whether that one fits the content of f.
func (hm *historyMigration) recordReplacedFiles(f File, observations []fileObservation, chosen fileObservation, chosenMatches bool) {
	for _, obs := range observations {
		departed := obs.asDeparted()
		// Skip the observations of f itself: those that have its inode, or come from the same partition as chosen (seq numbers
		// the partitions). A large file may be split among partitions by byte range, so also skip all ranges but the first.
		if chosenMatches && (obs.seq == chosen.seq || departed.inodeHash == f.inodeHash) || obs.fileRange != nil && obs.fileRange.start > 0 {
			continue
		}
		if obs.isOwn {
			hm.ownDeparted = append(hm.ownDeparted, departed)
		}
		// The observed file may still exist elsewhere, in which case another file with the same text may be a new copy that must
		// be read. Clear the time at which the departure was noticed, so that matchDeparted does not match it by content alone.
		departed.noticedAt = 0
		hm.departed = append(hm.departed, departed)
	}
}

// departedToKeep returns the departed files for the partition's new history. That history replaces the old one, so an own
// observation would be lost if no file is at its path at present. Such observations are therefore kept as departed too.
func (hm *historyMigration) departedToKeep() departedList {
	departed := hm.ownDeparted
	for _, obs := range hm.ownObservations {
		if !hm.listedPaths[obs.pathHash] {
			departed = append(departed, obs.asDeparted())
		}
	}
	return departedList{}.withFiles(hm.tap.departedLimit(), departed...)
}

// matchDeparted finds the files that start with the text of a departed file, and records in history that this text was
// read. An entry that is already there stays if it fits the file and covers at least as much. Followed files get no
// entry, because their progress is in offsets. The candidates for a file are selected first by inode, then by the name of
// a rotated log, and finally by size, which leaves the match to the content alone.
func (hm *historyMigration) matchDeparted(ctx context.Context, files []File, history History, offsets map[string]FileOffset) {
	if len(hm.departed) == 0 {
		return
	}
	hm.departedByInode = make(map[uint32]departedList)
	hm.departedByPathHash = make(map[uint32]departedList)
	for _, departed := range hm.departed {
		hm.departedByInode[departed.inodeHash] = append(hm.departedByInode[departed.inodeHash], departed)
		hm.departedByPathHash[departed.pathHash] = append(hm.departedByPathHash[departed.pathHash], departed)
	}
	// From here on, only candidatesBySize uses this list. Remove the files that must not be matched by content alone.
	hm.departed = slices.DeleteFunc(hm.departed, func(departed Departed) bool { return departed.noticedAt == 0 })
	matched := make(map[Departed]bool)
	hasOffset := make(map[uint64]bool) // by inode
	for _, stored := range offsets {
		hasOffset[stored.inode] = true
	}
	// Leave out the files that need no match: those that are not regular, those that were read completely, and those that
	// have a follower's offset and an inode that no departed file has.
	files = slices.DeleteFunc(slices.Clone(files), func(f File) bool {
		e := history.files[f.pathHash]
		// An equal statHash (inode, size and mtime) shows that the file was read to its end, and is unchanged.
		complete := e.statHash == f.statHash && e.size > 0
		// If f is itself a departed file, no other file may match that one.
		for _, departed := range hm.departedByInode[e.inodeHash] {
			matched[departed] = matched[departed] || complete && departed.size == e.size
		}
		return !f.isRegular || complete || hasOffset[f.inode] && len(hm.departedByInode[rotationIdentityOf(f).inodeHash]) == 0
	})
	for i := range files {
		// Fill in the properties that survive a rename, such as a hash of the inode.
		files[i].rotationIdentity = rotationIdentityOf(files[i])
	}
	for _, findCandidates := range []func(context.Context, File) departedList{hm.candidatesByInode, hm.candidatesByName, hm.candidatesBySize} {
		files = slices.DeleteFunc(files, func(f File) bool {
			candidates := slices.DeleteFunc(findCandidates(ctx, f), func(departed Departed) bool { return matched[departed] })
			departed, end := longestDepartedPrefix(ctx, hm.tap.Config, f.path, candidates)
			if departed.size == 0 {
				return false
			}
			matched[departed] = true
			if e, has := history.files[f.pathHash]; !hasOffset[f.inode] && (!has || e.size < departed.size || !hm.startsWith(ctx, f.path, e.asDeparted())) {
				history.files[f.pathHash] = Entry{Fingerprint: Fingerprint{f.pathHash, f.ctime, 0},
					size: end.offset, CRC: end.fullCRC, rotationIdentity: f.rotationIdentity}
			}
			return true
		})
	}
}

// candidatesByInode returns the departed files that have the same inode as f.
func (hm *historyMigration) candidatesByInode(_ context.Context, f File) departedList {
	if f.inodeHash == 0 {
		return nil
	}
	return slices.Clone(hm.departedByInode[f.inodeHash])
}

// candidatesByName returns the files that have departed from the path of a log, if f is named like a rotation of that
// log, as app.log.1 is for app.log.
func (hm *historyMigration) candidatesByName(ctx context.Context, f File) (candidates departedList) {
	for _, logPath := range []string{logrotate.TrimCompressionExt(f.path), logrotate.OriginalPath(f.path)} {
		if logPath == "" || logPath == f.path {
			continue
		}
		fromLog := hm.departedByPathHash[uint32(hashPath(logPath))]
		// hm.moves lists the directories that appear to have been moved. Also look under the path that the log had before that.
		for _, m := range hm.moves {
			if rest, inMovedDir := strings.CutPrefix(logPath, m.to); inMovedDir {
				fromLog = slices.Concat(fromLog, hm.departedByPathHash[uint32(hashPath(m.from+rest))])
			}
		}
		stillInLog, _ := longestDepartedPrefix(ctx, hm.tap.Config, logPath, fromLog)
		// If both the log and f start with the text that was read, the log has not been rotated, and f is merely a copy of it.
		if stillInLog.size == 0 || !hm.startsWith(ctx, f.path, stillInLog) {
			candidates = append(candidates, fromLog...)
		}
	}
	return candidates
}

// candidatesBySize returns the departed files of which f may be an exact copy, because they have the size of its text. A
// departed file counts only if f was last written before the departure was noticed. A copy made later is new input.
func (hm *historyMigration) candidatesBySize(ctx context.Context, f File) departedList {
	info, err := os.Stat(f.path)
	if err != nil {
		return nil // The reader reports the error.
	}
	older := slices.DeleteFunc(slices.Clone(hm.departed), func(departed Departed) bool { return departed.noticedAt <= info.ModTime().UnixNano() })
	size := f.size
	if len(older) > 0 && text.CompressionByName(f.path) != "" {
		scan, _ := scanPrefix(ctx, hm.tap.Config, nil, f.path, 0, noLimit) // The reader reports any error.
		size = scan.end.offset
	}
	return slices.DeleteFunc(older, func(departed Departed) bool { return departed.size != size })
}

// startsWith reports whether the file at path starts with the text that was read of departed.
func (hm *historyMigration) startsWith(ctx context.Context, path string, departed Departed) bool {
	longest, _ := longestDepartedPrefix(ctx, hm.tap.Config, path, departedList{departed})
	return longest.size > 0
}
