package write

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// A rotating sink writes a series of files, and keeps one journal that records what they hold. A Write that starts new
// files touches several files, yet must take effect completely or not at all. It takes three steps:
//
//  1. Stage: add an entry for the Write to the journal, append the lines that still fit to the current file, and write
//     each new file under a hidden name.
//  2. Commit: atomically replace the journal with one that has the updated dedup set, by which redelivered records are
//     recognized, and the final names of the staged files.
//  3. Publish: rename the staged files to those names.
//
// After a crash, recoverFiles rolls back a Write that was not committed, and publishes one that was.

// writeAcrossFiles writes records that may not fit into the current file, using the three steps above.
//
// weir abandons a Write if it ejects this node as unhealthy, and reroutes the Write's records to other nodes. A Write
// that is abandoned before its commit is not committed.
func (s *rotatingSink) writeAcrossFiles(ctx context.Context, records []stream.Record, dedupUpdate stream.Seen, now time.Time) error {
	current, j := s.current, s.current.journal
	// writtenFiles is a list of the files that the sink has created. Compacting it drops the names that do not exist on
	// disk, so that must happen now, while no file is staged under a hidden name.
	if err := s.writtenFiles.compactIfDue(); err != nil {
		return err
	}
	text, documents := current.joinLines(nil, records)
	var appended []byte
	if current.f != nil {
		if err := current.prepareForWrite(ctx); err != nil {
			return err
		}
		appended, text = current.FitLines(text, documents, s.maxFileBytes-current.size, false) // false: not a new file, so no header
	}
	// Recovery keeps the appended lines only if the file has as many bytes as the journal's last entry states. This entry
	// deliberately states one byte more than is written, so after a crash before the commit, the lines are truncated.
	e := newWriteEntry(dedupUpdate, current.size, int64(len(appended))+1)
	state, size := s.state, current.size+int64(len(appended))
	err := j.writeEntry(&e)
	if err == nil && len(appended) > 0 {
		_, err = current.f.WriteAt(appended, current.size)
		err = errors.Join(err, current.f.Sync())
	}
	for err == nil && len(text) > 0 {
		var data []byte
		data, text = current.FitLines(text, documents, s.maxFileBytes, true) // true: a new file, which gets the header
		size = int64(len(data))
		err = s.stageFile(&state, data, now)
	}
	if err == nil {
		err = checkAbandoned(ctx)
	}
	if err == nil {
		err = s.commitJournal(&e, state, size)
	}
	if err != nil {
		return s.rollBack(err)
	}
	if len(state.Pending) == 0 { // Everything fit into the current file.
		current.size = size
		return nil
	}
	// stagingWriteAbandoned tells the next Write whether it is a retry of this one. That matters if publish fails: this
	// Write is then committed but returns an error, and the next one finishes publishing. A retry has nothing more to write.
	// But if weir has abandoned this Write instead of retrying it, the next one brings other records, and must write them.
	s.stagingWriteAbandoned = func() bool { return checkAbandoned(ctx) != nil }
	s.closeCurrent()
	current.size = size
	s.rotateAt = s.series.End(now) // when the new file's rotation period ends
	return s.publish()
}

// stagedPath returns the hidden path of staged file number i.
func (s *rotatingSink) stagedPath(i int64) string { return fmt.Sprintf("%s.%d", s.hiddenPrefix, i) }

// stageFile writes the next file under a hidden name. It stores the file's final name in state.Open, the name of the
// current file, and adds it to state.Pending, the names that await publishing. If the names of the series contain a
// counter, it skips the numbers for which a file already exists.
func (s *rotatingSink) stageFile(state *rotationState, data []byte, now time.Time) error {
	for taken := true; taken; taken = s.series.Numbered() && s.disk.Exists(filepath.Join(s.dir, state.Open)) {
		state.Number++
		state.Open = s.series.Path(now, state.Number)
	}
	if err := s.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	if err := s.writtenFiles.add(state.Open, 0); err != nil { // The 0 says that the sink has written the file from its first byte.
		return err
	}
	f, err := s.disk.Open(s.stagedPath(state.Staged))
	if err != nil {
		return err
	}
	state.Staged++ // the total count of staged files, and so the number of the next one
	state.Pending = append(state.Pending, state.Open)
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Truncate(int64(len(data))), f.Sync(), f.Close())
}

// commitJournal replaces the journal with one that includes e and state. If that fails, it restores the journal's
// in-memory state.
func (s *rotatingSink) commitJournal(e *journalEntry, state rotationState, size int64) error {
	if len(state.Pending) > 0 {
		if err := s.disk.SyncDir(s.dir); err != nil {
			return err
		}
	}
	j := s.current.journal
	// acceptEntry counts e as committed. It updates the journal's size, and the map liveBySource, which locates the entries
	// that make up each source's dedup set. Save both for the case of an error, and let acceptEntry modify a copy.
	oldSize, oldRange := j.size, j.liveBySource[e.source]
	if oldRange != nil {
		j.liveBySource[e.source] = new(*oldRange)
	}
	j.acceptEntry(e)
	err := s.saveState(state, size)
	if err != nil {
		j.size, j.liveBySource[e.source] = oldSize, oldRange
		if oldRange == nil {
			delete(j.liveBySource, e.source)
		}
	}
	return err
}

// rollBack undoes a Write that was abandoned or found the disk full, so that it can be retried. After any other error
// the sink stops, and recoverFiles later determines whether the Write was committed.
func (s *rotatingSink) rollBack(cause error) error {
	if _, retry := stream.RetryAfter(s.current.classifyError(cause)); !retry {
		return cause
	}
	var err error
	if s.current.f != nil {
		err = s.truncateCurrent(s.current.size)
	}
	if err == nil {
		err = errors.Join(s.current.journal.discardEntry(), removeStagedFiles(s.disk, s.state.Staged, s.stagedPath))
	}
	if err != nil {
		return fmt.Errorf("%v; the partial write could not be removed: %v", cause, err)
	}
	return cause
}

// removeStagedFiles removes the consecutively numbered files from the number first on. It starts with the last one,
// because the search stops at the first missing number, and would overlook the files beyond a gap after a crash.
func removeStagedFiles(disk diskio.DirDisk, first int64, pathOf func(number int64) string) error {
	i := first
	for disk.Exists(pathOf(i)) {
		i++
	}
	for i--; i >= first; i-- {
		if err := disk.Remove(pathOf(i)); err != nil {
			return err
		}
	}
	return nil
}

// publish renames the committed files to their final names, and opens the last one as the current file.
func (s *rotatingSink) publish() error {
	if err := s.renamePending(); err != nil {
		return err
	}
	if s.disk.Exists(filepath.Join(s.dir, s.state.Open)) {
		if err := s.openCurrent(s.state.Open); err != nil {
			return err
		}
		s.scheduleRotation(s.rotateAt)
	} else if err := s.finalizeCurrent(); err != nil { // Another process has already moved the file away.
		return err
	}
	s.state.Pending = nil
	return nil
}

// renamePending renames the committed files that still have their hidden names, in order, and syncs their directories.
func (s *rotatingSink) renamePending() error {
	dirs := make(map[string]bool)
	for i, name := range s.state.Pending {
		from, to := s.stagedPath(s.state.Staged-int64(len(s.state.Pending)-i)), filepath.Join(s.dir, name)
		if s.disk.Exists(from) {
			if err := s.disk.MkdirAll(filepath.Dir(to)); err != nil {
				return err
			}
			if err := s.disk.Rename(from, to); err != nil {
				return err
			}
		}
		if s.disk.Exists(to) { // Sync in any case: a killed process may have renamed the file without syncing.
			dirs[s.dir], dirs[filepath.Dir(to)] = true, true
		}
	}
	for dir := range dirs {
		if err := s.disk.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// recoverFiles replays the journal, and brings the files into the state that it describes.
func (s *rotatingSink) recoverFiles(ctx context.Context) error {
	j := s.current.journal
	// replay accepts all entries but the last, whose Write a crash may have interrupted. That entry is normally verified by
	// comparing it with the current file, which recoverOffset does below.
	_, last, _, err := j.replay()
	if err != nil {
		return err
	}
	s.state = rotationState{}
	if len(j.metadata) > 0 {
		if err := json.Unmarshal(j.metadata, &s.state); err != nil {
			return fmt.Errorf("%s was written by another version of weir: %w", j.path, err)
		}
	}
	if err := errors.Join(s.renamePending(), removeStagedFiles(s.disk, s.state.Staged, s.stagedPath)); err != nil {
		return err
	}
	s.state.Pending = nil
	if s.state.Open == "" || !s.disk.Exists(filepath.Join(s.dir, s.state.Open)) {
		// There is no current file with which to compare the last entry, so accept it only if it is known to be committed. That
		// is so if it describes no text, like the dedup entries that a new journal copies from the one it replaces, or if the
		// journal ends with a sync marker, an entry which confirms that the Write before it was synced.
		if last != nil && (last.dataLen == 0 || j.endsWithSyncMarker) {
			j.acceptEntry(last)
		}
		return s.current.checkJournalDamage()
	}
	if err := s.openCurrent(s.state.Open); err != nil {
		return err
	}
	size, err := s.current.recoverOffset(ctx)
	if err != nil {
		return err
	}
	return s.truncateCurrent(size)
}
