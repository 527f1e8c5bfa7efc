package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file supports `until: end`, with which a following tap stops at the current end of its files. The tap, a
// JournaledTap, then has the field untilEnd set. It lists the files once, and reads each path up to the size that
// its file had when it was opened. An incomplete multi-line event, such as a stack trace, or a line without its newline,
// does not become a record. The stored offset stays before it, so the next run reads it again together with the rest.
//
// Four types cooperate:
//
//   - A follower reads the bytes of one path, across log rotations.
//   - A tail (fileTail) wraps a follower. Its field pending tracks the text that has not become records yet.
//   - A tailSet holds one tail for each path that a glob matches.
//   - The tailReader is the partition's reader. It reads in turn from the tails in its queue ready. Tails that are to be
//     polled again later are in its list waiting.

// StopAtEnd makes a tap from NewFollowFileTap or NewFollowGlobTap stop at the current end of its files.
func StopAtEnd(tap stream.Tap) stream.Tap {
	t, ok := tap.(JournaledTap)
	if !ok {
		t = newJournaledFollowTap(tap.(*followTap), nil)
	}
	t.untilEnd = true
	return t
}

// Unreadable returns how many files a tap with untilEnd has skipped because it cannot read them, and describes one of
// them. The next run tries them again. See connector.TapCapabilities.
func (t JournaledTap) Unreadable(string) (n int, example string) {
	for path, reason := range t.unreadable.Range {
		n++
		example = max(example, fmt.Sprintf("%s: %v", glob.EscapeInvalidUTF8(path.(string)), reason)) // max makes the choice independent of the map's order
	}
	return n, example
}

// recordUnreadable stores why a path is not read, for Unreadable.
func (r *tailReader) recordUnreadable(path string, reason error) {
	if r.tap.untilEnd {
		r.tap.unreadable.Store(path, filelist.UnwrapPathError(reason))
	}
}

// OpenBytes returns how many bytes are left for the next run because their line or event is still open, that is,
// incomplete. See connector.TapCapabilities.
func (t JournaledTap) OpenBytes() int64 { return t.incompleteBytes.Load() }

// reachedInitialSize reports whether the follower has read all that the log's newest file held when it was opened.
// Stopping there ends the run even if the file grows faster than it is read.
func (fl *follower) reachedInitialSize() bool {
	return fl.stopAtInitialSize && fl.readOffset >= fl.file.Size
}

// recordListingErrors records the paths that the tap could not read when it listed its files. It returns noMatchErr if
// the pattern has never matched a file, as a tap that does not follow its files would.
func (set *tailSet) recordListingErrors(unreadable map[string]error, noMatchErr error) error {
	for path, reason := range unreadable {
		if reason != inputfile.ErrCompressed { // A compressed file is skipped on purpose, because it does not grow.
			set.reader.recordUnreadable(path, reason)
		}
	}
	// The stored file offsets have format 0 if there are none, which means that no earlier run has found a file either.
	if len(set.byPath) == 0 && set.reader.tap.LoadOffsets(set.reader.tap.history).format == 0 {
		return noMatchErr
	}
	return nil
}

// finishTail closes a tail that has reached the end of its text. It returns an error if the tap follows a single path
// and cannot read it.
func (r *tailReader) finishTail(t *fileTail) error {
	switch missing := errors.Is(t.readErr, fs.ErrNotExist); {
	// There is no error, or the path is missing after text was read from it. The latter is normal, because a log rotation
	// may create the new file later.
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
	t.saveToCatalog(t.pending)
	t.awake = false // Mark the tail as not queued for reading.
	// Record which file is at the path now. Other tails may still compare with it, to check for an unnoticed rotation.
	t.infoAtSleep, _ = os.Stat(t.path)
	// Close the file. closeForSearch also asks the tail's next poll to look for the file again, but there is no next poll.
	_ = t.closeForSearch(nil)
	return nil
}

// queueFinalChanges runs once all tails of a glob have finished. It queues the last updates to the stored file offsets
// and to the stored list of files. Such updates take effect only with an ack, so the reader then sends one more position
// without a record.
func (set *tailSet) queueFinalChanges() {
	if set.lastListingComplete {
		// The offset of a finished file is kept for a while, in case the file turns up under a rotated name. Delete those that
		// had expired when the listing started. This is skipped after an incomplete listing, because the files may only be on a
		// disk that was unavailable.
		set.expireRetired(set.allDirsScan.startedAt)
	}
	set.publishFileList()
}

// isFinished reports whether the tap has untilEnd, and all its tails have finished.
func (r *tailReader) isFinished() bool { return r.tap.untilEnd && len(r.ready)+len(r.waiting) == 0 }

// lineGenerationReader wraps the reader of a line generation. That is a generation which a simpler tap (followTap) has
// started in an earlier run without `until: end`. It has one record per line, and uses a follower directly, without
// tails. When it ends, the wrapper supplies a read history, from which the next generation continues at the same position.
type lineGenerationReader struct {
	stream.Reader
	tap JournaledTap
}

// ReadHistory returns the read history once the generation is done, and nil before. It implements stream.HistoryReader.
func (r lineGenerationReader) ReadHistory(ctx context.Context, position stream.Position, done bool) ([]byte, error) {
	if !done {
		return nil, nil
	}
	return r.tap.ReadHistory(ctx, r.tap.path, r.tap.history, position)
}

// stopLineGenerationAtEnd takes the result of opening a line generation. If the tap has untilEnd, it makes the reader
// stop at the current end of the log.
func (t JournaledTap) stopLineGenerationAtEnd(r stream.Reader, err error) (stream.Reader, error) {
	if err != nil || !t.untilEnd {
		return r, err
	}
	fl := followerOf(r)
	fl.untilEnd = true
	// If the open file is no longer at the path, it has been rotated, and must be read to its end before the newest one.
	fl.stopAtInitialSize = fl.file != nil && filelist.PathNamesFile(fl.path, fl.file.Info)
	return lineGenerationReader{r, t}, nil
}

// signalEnd returns the error with which the follower of a line generation ends its text. The first call returns
// text.ErrRewind, which makes the reader drop a line that lacks its newline. Later calls return io.EOF.
func (fl *follower) signalEnd() error {
	if fl.stopped {
		return io.EOF
	}
	fl.stopped = true
	return text.ErrRewind
}
