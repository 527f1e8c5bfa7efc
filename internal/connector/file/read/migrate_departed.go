package read

import (
	"context"
	"os"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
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
func (o fileObservation) asDeparted() filepos.Departed {
	if o.followerOffset != nil {
		return o.followerOffset.AsDeparted(o.PathHash)
	}
	return o.Entry.AsDeparted()
}

// recordReplacedFiles records as departed the files that may have been at the path of f before f replaced them.
// observations holds all observations of that path. The caller has chosen one of them for f, and chosenMatches reports
// whether that one fits the content of f.
func (hm *historyMigration) recordReplacedFiles(f filelist.File, observations []fileObservation, chosen fileObservation, chosenMatches bool) {
	for _, obs := range observations {
		departed := obs.asDeparted()
		// Skip the observations of f itself: those that have its inode, or come from the same partition as chosen (seq numbers
		// the partitions). A large file may be split among partitions by byte range, so also skip all ranges but the first.
		if chosenMatches && (obs.seq == chosen.seq || departed.InodeHash == f.InodeHash) || obs.fileRange != nil && obs.fileRange.Start > 0 {
			continue
		}
		if obs.isOwn {
			hm.ownDeparted = append(hm.ownDeparted, departed)
		}
		// The observed file may still exist elsewhere, in which case another file with the same text may be a new copy that must
		// be read. Clear the time at which the departure was noticed, so that matchDeparted does not match it by content alone.
		departed.NoticedAt = 0
		hm.departed = append(hm.departed, departed)
	}
}

// departedToKeep returns the departed files for the partition's new history. That history replaces the old one, so an own
// observation would be lost if no file is at its path at present. Such observations are therefore kept as departed too.
func (hm *historyMigration) departedToKeep() filepos.DepartedList {
	departed := hm.ownDeparted
	for _, obs := range hm.ownObservations {
		if !hm.listedPaths[obs.PathHash] {
			departed = append(departed, obs.asDeparted())
		}
	}
	return filepos.DepartedList{}.WithFiles(hm.tap.departedLimit(), departed...)
}

// matchDeparted finds the files that start with the text of a departed file, and records in history that this text was
// read. An entry that is already there stays if it fits the file and covers at least as much. Followed files get no
// entry, because their progress is in offsets. The candidates for a file are selected first by inode, then by the name of
// a rotated log, and finally by size, which leaves the match to the content alone.
func (hm *historyMigration) matchDeparted(ctx context.Context, files []filelist.File, history readhistory.History, offsets map[string]follow.FileOffset) {
	if len(hm.departed) == 0 {
		return
	}
	hm.departedByInode = make(map[uint32]filepos.DepartedList)
	hm.departedByPathHash = make(map[uint32]filepos.DepartedList)
	for _, departed := range hm.departed {
		hm.departedByInode[departed.InodeHash] = append(hm.departedByInode[departed.InodeHash], departed)
		hm.departedByPathHash[departed.PathHash] = append(hm.departedByPathHash[departed.PathHash], departed)
	}
	// From here on, only candidatesBySize uses this list. Remove the files that must not be matched by content alone.
	hm.departed = slices.DeleteFunc(hm.departed, func(departed filepos.Departed) bool { return departed.NoticedAt == 0 })
	matched := make(map[filepos.Departed]bool)
	hasOffset := make(map[uint64]bool) // by inode
	for _, stored := range offsets {
		hasOffset[stored.Inode] = true
	}
	// Leave out the files that need no match: those that are not regular, those that were read completely, and those that
	// have a follower's offset and an inode that no departed file has.
	files = slices.DeleteFunc(slices.Clone(files), func(f filelist.File) bool {
		e := history.Files[f.PathHash]
		// An equal statHash (inode, size and mtime) shows that the file was read to its end, and is unchanged.
		complete := e.StatHash == f.StatHash && e.Size > 0
		// If f is itself a departed file, no other file may match that one.
		for _, departed := range hm.departedByInode[e.InodeHash] {
			matched[departed] = matched[departed] || complete && departed.Size == e.Size
		}
		return !f.IsRegular || complete || hasOffset[f.Inode] && len(hm.departedByInode[filelist.RotationIdentityOf(f).InodeHash]) == 0
	})
	for i := range files {
		// Fill in the properties that survive a rename, such as a hash of the inode.
		files[i].RotationIdentity = filelist.RotationIdentityOf(files[i])
	}
	for _, findCandidates := range []func(context.Context, filelist.File) filepos.DepartedList{hm.candidatesByInode, hm.candidatesByName, hm.candidatesBySize} {
		files = slices.DeleteFunc(files, func(f filelist.File) bool {
			candidates := slices.DeleteFunc(findCandidates(ctx, f), func(departed filepos.Departed) bool { return matched[departed] })
			departed, end := inputfile.LongestDepartedPrefix(ctx, hm.tap.Config, f.Path, candidates)
			if departed.Size == 0 {
				return false
			}
			matched[departed] = true
			if e, has := history.Files[f.PathHash]; !hasOffset[f.Inode] && (!has || e.Size < departed.Size || !hm.startsWith(ctx, f.Path, e.AsDeparted())) {
				history.Files[f.PathHash] = f.PartialEntry(end.Offset, end.FullCRC)
			}
			return true
		})
	}
}

// candidatesByInode returns the departed files that have the same inode as f.
func (hm *historyMigration) candidatesByInode(_ context.Context, f filelist.File) filepos.DepartedList {
	if f.InodeHash == 0 {
		return nil
	}
	return slices.Clone(hm.departedByInode[f.InodeHash])
}

// candidatesByName returns the files that have departed from the path of a log, if f is named like a rotation of that
// log, as app.log.1 is for app.log.
func (hm *historyMigration) candidatesByName(ctx context.Context, f filelist.File) (candidates filepos.DepartedList) {
	for _, logPath := range []string{logrotate.TrimCompressionExt(f.Path), logrotate.OriginalPath(f.Path)} {
		if logPath == "" || logPath == f.Path {
			continue
		}
		fromLog := hm.departedByPathHash[uint32(filepos.HashPath(logPath))]
		// hm.moves lists the directories that appear to have been moved. Also look under the path that the log had before that.
		for _, m := range hm.moves {
			if rest, inMovedDir := strings.CutPrefix(logPath, m.to); inMovedDir {
				fromLog = slices.Concat(fromLog, hm.departedByPathHash[uint32(filepos.HashPath(m.from+rest))])
			}
		}
		stillInLog, _ := inputfile.LongestDepartedPrefix(ctx, hm.tap.Config, logPath, fromLog)
		// If both the log and f start with the text that was read, the log has not been rotated, and f is merely a copy of it.
		if stillInLog.Size == 0 || !hm.startsWith(ctx, f.Path, stillInLog) {
			candidates = append(candidates, fromLog...)
		}
	}
	return candidates
}

// candidatesBySize returns the departed files of which f may be an exact copy, because they have the size of its text. A
// departed file counts only if f was last written before the departure was noticed. A copy made later is new input.
func (hm *historyMigration) candidatesBySize(ctx context.Context, f filelist.File) filepos.DepartedList {
	info, err := os.Stat(f.Path)
	if err != nil {
		return nil // The reader reports the error.
	}
	older := slices.DeleteFunc(slices.Clone(hm.departed), func(departed filepos.Departed) bool { return departed.NoticedAt <= info.ModTime().UnixNano() })
	size := f.Size
	if len(older) > 0 && fileformat.Compression(f.Path) != "" {
		scan, _ := inputfile.ScanPrefix(ctx, hm.tap.Config, nil, f.Path, 0, inputfile.NoLimit) // The reader reports any error.
		size = scan.End.Offset
	}
	return slices.DeleteFunc(older, func(departed filepos.Departed) bool { return departed.Size != size })
}

// startsWith reports whether the file at path starts with the text that was read of departed.
func (hm *historyMigration) startsWith(ctx context.Context, path string, departed filepos.Departed) bool {
	longest, _ := inputfile.LongestDepartedPrefix(ctx, hm.tap.Config, path, filepos.DepartedList{departed})
	return longest.Size > 0
}
