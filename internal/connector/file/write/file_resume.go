package write

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"weir/stream"
)

// applyStartPolicy decides what happens to the file's existing content when the sink starts (see chooseStartPolicy),
// and returns how many bytes of it to keep. It also records from which offset on the file belongs to this pipeline, so
// that --from-start can later remove that text and nothing else.
func (s *fileSink) applyStartPolicy(ctx context.Context, fresh bool) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	policy, ownedFrom := chooseStartPolicy(s.cfg, fresh, length > s.emptySize), int64(0)
	if policy == startAppend || policy == startContinue {
		if ownedFrom, err = s.ownedFrom(length); err != nil {
			return 0, err
		}
	}
	if policy != startResume || length == 0 {
		defer s.setOwnedFrom(ownedFrom) // Deferred, because each replay of the journal restores the old metadata.
	}
	switch policy {
	case startResume:
		size, err := s.recoverOffset(ctx)
		if s.belongsToOtherPipeline() {
			s.setOwnedFrom(mixedOwnership)
		}
		return size, err
	case startContinue:
		if s.Intact() == nil {
			return s.recoverOffset(ctx)
		}
		return s.findAppendOffset(ctx, true)
	case startAppend:
		return s.findAppendOffset(ctx, true)
	case startRename:
		return 0, s.preservePreviousOutput()
	case startReject:
		return 0, startRejectedError(s.cfg.Path)
	}
	return 0, nil
}

// startRejectedError returns the error for the policy startReject.
func startRejectedError(path string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s is not empty, and one of its taps continues at its group's offsets while another "+
		"starts over: move the file away and use --data-dir from now on, or write append: true", path)}
}

// recoverOffset replays the journal after a restart, and returns the offset at which writing continues. That is the end
// of the last write that the journal confirms, or the end of any text that other processes have appended since.
//
// A journal entry is written together with the text that it describes, so a crash can leave the last entry without its
// text. If those bytes are missing or changed, the entry is discarded. Its records then do not enter the dedup set, and
// are written again when they are redelivered.
func (s *fileSink) recoverOffset(ctx context.Context) (int64, error) {
	length, err := s.f.Size()
	if err != nil {
		return 0, err
	}
	bootID, last, validSize, err := s.journal.replay()
	if err = cmp.Or(err, s.checkJournalDamage()); err != nil {
		return 0, err
	}
	if last == nil { // There is no journal.
		if length > 0 {
			s.cfg.Log.Warn("what the output holds is not known: what comes again is there twice", "file", s.cfg.Path, "gone", s.journal.path)
		}
		return s.findAppendOffset(ctx, false)
	}
	lastIsValid, err := s.matchesEntry(last, length)
	if err != nil {
		return 0, err
	}
	if lastIsValid {
		validSize = last.endOffset
		s.journal.acceptEntry(last)
	}
	// Without a power failure, all of the sink's writes are present and in order. Extra bytes then come from another
	// process.
	mayHaveLostPower := s.cfg.bootID == "" || s.cfg.bootID != bootID
	switch {
	case length < validSize:
		s.handleExternalChange(length, validSize)
		return s.findAppendOffset(ctx, true)
	case length == validSize:
	case !mayHaveLostPower && (lastIsValid || length >= last.endOffset):
		s.handleExternalChange(length, validSize)
		return s.findAppendOffset(ctx, true)
	default:
		s.cfg.Log.Warn("cut off what was not acked: it comes again", "file", s.cfg.Path, "bytes", length-validSize)
	}
	return validSize, nil
}

// matchesEntry reports whether the file, whose size is length, contains the bytes that a journal entry describes.
func (s *fileSink) matchesEntry(e *journalEntry, length int64) (bool, error) {
	if e.dataLen == 0 {
		return true, nil // The file was already checked before such an entry was written.
	}
	if length < e.endOffset {
		return false, nil
	}
	h := crc32.New(castagnoli())
	_, err := io.Copy(h, bufio.NewReaderSize(io.NewSectionReader(s.f, e.endOffset-e.dataLen, e.dataLen), readBufferBytes))
	return h.Sum32() == e.dataCRC, err
}

// Intact returns an error unless the file and its journal are exactly as a sink left them, no matter when it crashed.
// Begin tolerates changes by other processes, which suits an output. A caller that reads the file back as an input must
// therefore call Intact before Begin.
func (s *fileSink) Intact() error {
	length, err := s.f.Size()
	if err != nil {
		return err
	}
	bootID, last, validSize, err := s.journal.replay()
	if err != nil {
		return err
	}
	if last == nil || s.journal.damaged {
		return errors.New("the list of its records is damaged")
	}
	lastIsValid, err := s.matchesEntry(last, length)
	if err != nil {
		return err
	}
	if lastIsValid {
		validSize = last.endOffset
	}
	sameBoot := s.cfg.bootID != "" && s.cfg.bootID == bootID // After a reboot, a power failure may have left text without its entry.
	if length < validSize || length > validSize && sameBoot && (lastIsValid || length >= last.endOffset) {
		return fmt.Errorf("it is not the %d bytes that were written", last.endOffset)
	}
	return nil
}

// Written returns the text of the last Write. The result is valid until the next Write.
func (s *fileSink) Written() []byte { return s.buf }
