package write

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"weir/stream"
)

// applyStartPolicy decides what happens to the file's existing content when the sink starts, and returns how many bytes
// of it to keep. freshRun is false if the run resumes after a restart.
//
// applyStartPolicy also records ownedFrom, the offset at which this pipeline's own text begins. The flag --from-start,
// which discards a pipeline's progress, later removes that text and nothing else.
func (s *fileSink) applyStartPolicy(ctx context.Context, freshRun bool) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	// A file without text may still have a few bytes, sizeWithoutText, if it is compressed.
	policy, ownedFrom := chooseStartPolicy(s.cfg, freshRun, length > s.sizeWithoutText), int64(0)
	if policy == startAppend || policy == startKeepAcked {
		if ownedFrom, err = s.ownedFrom(length); err != nil {
			return 0, err
		}
	}
	// A resumed run keeps the offset that it has stored, unless the file is empty.
	if policy != startResumeRun || length == 0 {
		// The offset is kept in the journal's metadata, which the cases below may overwrite by replaying the journal. So set it
		// afterwards.
		defer s.setOwnedFrom(ownedFrom)
	}
	switch policy {
	case startResumeRun: // The same run restarts: keep what it has acked.
		size, err := s.recoverOffset(ctx)
		if s.belongsToOtherPipeline() {
			s.setOwnedFrom(mixedOwnership) // The other pipeline's lines may be anywhere in the file.
		}
		return size, err
	case startKeepAcked: // A new run whose taps continue where an earlier one stopped: keep what that one has acked.
		// Rely on the journal only if the file still matches it.
		if s.Intact() == nil {
			return s.recoverOffset(ctx)
		}
		return s.findAppendOffset(ctx, true) // true: keep and terminate a partial last line
	case startAppend:
		return s.findAppendOffset(ctx, true)
	case startRename: // Move the output of another run aside, to PATH.N.
		return 0, s.preservePreviousOutput()
	// One tap continues where it stopped, while another starts over. Emptying the file would lose the lines of the first,
	// and keeping it would duplicate those of the second.
	case startReject:
		return 0, startRejectedError(s.cfg.Path)
	}
	return 0, nil
}

// startRejectedError returns the error for the policy startReject.
func startRejectedError(path string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s is not empty, and one of its taps delivers only new lines while another "+
		"starts over: move the file away and use --data-dir from now on, or write append: true", path)}
}

// recoverOffset replays the journal after a restart, and returns the offset at which writing continues. That is the end
// of the last write that the journal confirms, or the end of any text that other processes have appended since.
//
// A journal entry is written together with the text that it describes, so a crash can leave the last entry without its
// text. If those bytes are missing or changed, the entry is discarded. Its records then do not enter the dedup set, and
// are written again when they are redelivered. If a sync marker shows that the text was durable, another process has
// changed it, and nothing is truncated.
func (s *fileSink) recoverOffset(ctx context.Context) (int64, error) {
	found, err := s.compareWithJournal()
	if err == nil {
		err = s.checkJournalDamage()
	}
	if err != nil {
		return 0, err
	}
	if found.lastEntry == nil { // There is no journal.
		if found.length > 0 {
			s.cfg.Log.Warn("cannot tell which records the output contains: redelivered records will be duplicated", "file", s.cfg.Path, "gone", s.journal.path)
		}
		return s.findAppendOffset(ctx, false) // false: drop a partial last line
	}
	if found.lastIsValid {
		s.journal.acceptEntry(found.lastEntry)
	}
	if s.hasExternalChange(found) {
		s.handleExternalChange(found.length, found.durableSize) // logs a warning, and updates ownedFrom
		return s.findAppendOffset(ctx, true)
	}
	if found.length > found.durableSize {
		s.cfg.Log.Warn("truncated unacked output, which will be redelivered", "file", s.cfg.Path, "bytes", found.length-found.durableSize)
	}
	return found.durableSize, nil
}

// journalComparison describes a file in relation to its journal.
type journalComparison struct {
	length      int64         // the size of the file
	lastEntry   *journalEntry // nil if the journal has no entries; the fields below are then unset
	lastIsValid bool          // the file has the bytes that lastEntry describes
	durableSize int64         // the size that the file is known to have had
	isSameBoot  bool          // the machine has not rebooted since the journal was written
}

// compareWithJournal replays the journal, and checks its last entry against the file.
func (s *fileSink) compareWithJournal() (found journalComparison, err error) {
	if found.length, err = s.f.Size(); err != nil {
		return found, err
	}
	journalBootID, lastEntry, validSize, err := s.journal.replay()
	if err != nil || lastEntry == nil {
		return found, err
	}
	found.lastEntry, found.durableSize = lastEntry, validSize
	found.isSameBoot = s.cfg.bootID != "" && s.cfg.bootID == journalBootID
	if found.lastIsValid, err = s.matchesEntry(lastEntry, found.length); found.lastIsValid || s.journal.endsWithSyncMarker {
		found.durableSize = lastEntry.endOffset
	}
	return found, err
}

// hasExternalChange reports whether the file differs from its journal in a way that no crash of the sink can explain.
func (s *fileSink) hasExternalChange(found journalComparison) bool {
	switch {
	case found.length < found.durableSize:
		return true
	case s.journal.endsWithSyncMarker && !found.lastIsValid: // Those bytes were durable.
		return true
	case found.length == found.durableSize:
		return false
	case s.journal.endsWithCloseMarker: // The sink has begun no further write.
		return true
	}
	// A power failure may have left bytes of the sink's own without their entry. But it also implies a reboot. Without one,
	// all of the sink's writes are present and in order, and only the last can be incomplete.
	return found.isSameBoot && found.length >= found.lastEntry.endOffset
}

// matchesEntry reports whether the file, whose size is length, contains the bytes that a journal entry describes.
func (s *fileSink) matchesEntry(e *journalEntry, length int64) (bool, error) {
	if e.dataLen == 0 {
		return true, nil // Such an entry is written when the journal itself is rewritten, and the file was checked before that.
	}
	if length < e.endOffset {
		return false, nil
	}
	h := crc32.New(castagnoli())
	_, err := io.Copy(h, bufio.NewReaderSize(io.NewSectionReader(s.f, e.endOffset-e.dataLen, e.dataLen), readBufferBytes))
	return h.Sum32() == e.dataCRC, err
}

// Intact verifies the file against its journal. It returns an error if either is damaged, or if another process has
// changed the file. Whatever a crash of the sink itself can leave behind is not an error.
//
// Begin, the method that prepares the sink for a run, tolerates changes that other processes have made to the file. That
// suits a final output. A caller that reads the file back as an input must call Intact before Begin.
func (s *fileSink) Intact() error {
	switch found, err := s.compareWithJournal(); {
	case err != nil:
		return err
	case found.lastEntry == nil || s.journal.damaged:
		return errors.New("the list of its records is damaged")
	case s.hasExternalChange(found):
		return fmt.Errorf("it does not match the %d bytes that were written", found.lastEntry.endOffset)
	}
	return nil
}

// Written returns the text that the last call of Write has added to the file. The result is valid until the next Write.
func (s *fileSink) Written() []byte { return s.buf }
