package read

import (
	"context"
	"fmt"

	"weir/internal/connector/text"
)

// A run without follow treats the end of a file as the end of its last line and of its last multi-line event. If the
// file was still being written, that is wrong, and only the next run can notice. This file holds the warning for that
// case, and the code with which a follower continues such a file.

// growingFileRemedy names the settings under which a run leaves an incomplete line or event to the next run.
const growingFileRemedy = "for a file that grows, set follow: true, until: end"

// warnIfContinued warns if the text that was appended to a file, after readSize bytes were read, continues its last
// line, row or event. from is the offset at which reading resumes. storeView is nil for a local file.
func warnIfContinued(cfg text.Config, storeView *objectView, path string, readSize, from int64) {
	args := []any{"file", path}
	if storeView == nil && text.CompressionByName(path) == "" && cfg.JSONPath == "" { // Other inputs cannot be followed.
		args = append(args, "remedy", growingFileRemedy)
	}
	switch {
	case from < readSize:
		text.Logger(cfg).Warn("the last line of a file had no newline, and is longer now: it is read again", args...)
	case cfg.Events != nil && storeView == nil && splitsEvent(cfg, path, from):
		text.Logger(cfg).Warn("the last event of a file has got more lines since it was read: they come as another event", args...)
	}
}

// continueAfterPass is called when a follower starts where a run without follow ended, and the file has grown. It moves
// the follower to the offset at which another run without follow would resume, which may be the start of the last line.
func (fl *follower) continueAfterPass(ctx context.Context) error {
	path := fl.file.Name()
	// Reread the text before the position, to find where its last complete line ends.
	prefix, err := scanPrefix(ctx, fl.cfg, nil, path, 0, fl.pos.offset)
	switch {
	case err != nil:
		return err
	case prefix.end.trailingSum != fl.pos.trailingSum: // The path names a different file by now.
		fl.pos.atPassEnd = false
		return nil
	}
	from := prefix.resumeOffset()
	if len(prefix.lookahead) > 0 {
		warnIfContinued(fl.cfg, nil, path, prefix.end.offset, from.offset)
	}
	in, err := openToFollow(fl.cfg, path) // Reopen, since a compressed file cannot seek backwards.
	if err != nil {
		return err
	}
	pos := fl.pos
	pos.offset = from.offset
	pos.trailingSum = from.trailingSum
	pos.atPassEnd = false
	if err := in.seekAndVerify(pos, 0); err != nil {
		in.Close()
		return fmt.Errorf("%s has changed just now", path) // No reset is needed, since the follower searches for its file again.
	}
	fl.file.Close()
	fl.file = in
	fl.pos = pos
	fl.readOffset = pos.offset
	return nil
}

// splitsEvent reports whether the line before offset belongs to the same event as a later line.
func splitsEvent(cfg text.Config, path string, offset int64) bool {
	in, err := openUncompressed(path)
	if err != nil || offset == 0 {
		return false // The reader reports any error.
	}
	defer in.Close()
	start := max(0, offset-text.MinReadBytes)
	around := in.readTextAt(start, offset-start+text.MinReadBytes)
	return text.SplitsEvent(cfg, in.readTextAt(0, text.MinBlockBytes), around, int(offset-start))
}
