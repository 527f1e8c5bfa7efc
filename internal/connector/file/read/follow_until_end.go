package read

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file supports `until: end`, with which a following tap stops at the current end of its files. The tap lists the
// files once, and reads each path up to the size that its file had when it was opened. An incomplete multi-line event,
// such as a stack trace, or a line without its newline, does not become a record. The stored offset stays before it, so
// the next run reads it again together with the rest.
//
// Four types cooperate:
//
//   - A follower reads the bytes of one path, across log rotations.
//   - A tail (fileTail) wraps a follower, and tracks which of its text has not become records yet.
//   - A tailSet holds one tail for each path that a glob matches.
//   - The tailReader is the partition's reader, and reads from the tails in turn.
//
// The end of the file handles an older kind of generation, which has one record per line and uses a follower directly.

// StopAtEnd makes a tap from NewFollowFileTap or NewFollowGlobTap stop at the current end of its files.
func StopAtEnd(tap stream.Tap) stream.Tap {
	t, ok := tap.(journaledFollowTap)
	if !ok {
		t = newJournaledFollowTap(tap.(*followTap), nil)
	}
	t.untilEnd = true
	return t
}

// Unreadable returns how many files a tap with untilEnd has left for the next run, and describes one of them. See
// connector.TapCapabilities.
func (t journaledFollowTap) Unreadable(string) (n int, example string) {
	for path, reason := range t.unreadable.Range {
		n++
		example = max(example, fmt.Sprintf("%s: %v", glob.EscapeInvalidUTF8(path.(string)), reason))
	}
	return n, example
}

// recordUnreadable stores why a path is not read, for Unreadable.
func (r *tailReader) recordUnreadable(path string, reason error) {
	if r.tap.untilEnd {
		r.tap.unreadable.Store(path, unwrapPathError(reason))
	}
}

// OpenBytes returns how many bytes are left for the next run because their line or event is still open, that is,
// incomplete. See connector.TapCapabilities.
func (t journaledFollowTap) OpenBytes() int64 { return t.incompleteBytes.Load() }

// reachedInitialSize reports whether the follower has read all that the log's newest file held when it was opened.
// Stopping there ends the run even if the file grows faster than it is read.
func (fl *follower) reachedInitialSize() bool {
	return fl.stopAtInitialSize && fl.readOffset >= fl.file.size
}

// recordListingErrors records the paths that the tap could not read when it listed its files. It returns noMatchErr if
// the pattern has never matched a file, as a tap that does not follow its files would.
func (set *tailSet) recordListingErrors(unreadable map[string]error, noMatchErr error) error {
	for path, reason := range unreadable {
		if reason != errCompressed {
			set.reader.recordUnreadable(path, reason)
		}
	}
	// Format 0 means that no earlier run has stored offsets.
	if len(set.byPath) == 0 && set.reader.tap.loadOffsets(set.reader.tap.history).format == 0 {
		return noMatchErr
	}
	return nil
}

// finishTail closes a tail that has reached the end of its text. It returns an error if the tap follows a single path
// and cannot read it.
func (r *tailReader) finishTail(t *fileTail) error {
	switch missing := errors.Is(t.readErr, fs.ErrNotExist); {
	// There is no error, or the path is missing after text was read from it: a rotation need not create the new file at once.
	case t.readErr == nil, missing && len(t.pending) > 0:
	// The tap follows a single path instead of a glob.
	case r.tailSet == nil:
		r.ready = append(r.ready, t) // Queue the tail again, so that the next read reports the same error.
		return t.readErr
	default:
		r.recordUnreadable(t.path, t.readErr)
	}
	for _, pending := range t.pending {
		r.tap.incompleteBytes.Add(int64(pending.length))
	}
	t.awake = false // The reader no longer polls this tail.
	// Keep the file's identity, since other tails may still ask whether this one has noticed a rotation.
	t.infoAtSleep, _ = os.Stat(t.path)
	_ = t.closeForSearch(nil) // Closes the file. The search for a new one would start at the next poll, which never comes.
	return nil
}

// queueFinalChanges runs once all tails of a glob have finished. It queues the last updates to the stored file offsets
// and to the stored list of files, which take effect when the next record is acked.
func (set *tailSet) queueFinalChanges() {
	if set.lastListingComplete {
		// Forget the offsets of files that were finished long enough ago. After an incomplete listing they are kept, because the
		// files may only be on a disk that was unavailable.
		set.expireRetired(set.allDirsScan.startedAt)
	}
	set.publishFileList()
}

// isFinished reports whether the tap has untilEnd, and all its tails have finished.
func (r *tailReader) isFinished() bool { return r.tap.untilEnd && len(r.ready)+len(r.waiting) == 0 }

// lineGenerationFinisher wraps the reader of a generation that has one record per line, and that an earlier run without
// `until: end` has started. When that generation ends, the wrapper supplies a read history, from which the next
// generation continues at the same position.
type lineGenerationFinisher struct {
	stream.Reader
	tap journaledFollowTap
}

// Ledger returns the read history once the generation is done, and nil before. It implements stream.LedgerReader.
func (r lineGenerationFinisher) Ledger(ctx context.Context, position stream.Position, done bool) ([]byte, error) {
	if !done {
		return nil, nil
	}
	return r.tap.Ledger(ctx, r.tap.path, r.tap.history, position)
}

// stopLinesAtEnd takes the result of opening a generation with one record per line. If the tap has untilEnd, it makes the
// reader stop at the current end of the log.
func (t journaledFollowTap) stopLinesAtEnd(r stream.Reader, err error) (stream.Reader, error) {
	if err != nil || !t.untilEnd {
		return r, err
	}
	src := followerOf(r)
	src.untilEnd = true
	src.stopAtInitialSize = src.file != nil && pathNamesFile(src.path, src.file.info)
	return lineGenerationFinisher{r, t}, nil
}

// signalEnd returns the error with which the follower of such a generation ends its text. The first call returns
// text.ErrRewind, which makes the reader drop a line that lacks its newline. Later calls return io.EOF.
func (fl *follower) signalEnd() error {
	if fl.stopped {
		return io.EOF
	}
	fl.stopped = true
	return text.ErrRewind
}
