package read

import (
	"context"
	"fmt"

	"weir/internal/connector/text"
)

// A pass, which is how a tap without `follow: true` reads, treats the end of a file as the end of its last line. It also
// ends the last event there, an event being several lines that form one record, such as a stack trace. If the file was
// still being written, that is wrong, and only the next run can notice. This file holds the warning for that case, and
// the code with which a follower continues such a file.

// growingFileRemedy names the settings under which a run leaves an incomplete line or event to the next run.
const growingFileRemedy = "for a file that grows, set follow: true, until: end"

// warnIfContinued warns if the text that was appended to a file, after readSize bytes were read, continues its last
// line, CSV row or event. resumeOffset is where reading resumes. objectStore is nil for a local file.
func warnIfContinued(cfg text.Config, objectStore *objectView, path string, readSize, resumeOffset int64) {
	args := []any{"file", path}
	if objectStore == nil && text.CompressionByName(path) == "" && cfg.JSONPath == "" { // Other inputs cannot be followed.
		args = append(args, "remedy", growingFileRemedy)
	}
	switch {
	case resumeOffset < readSize:
		text.Logger(cfg).Warn("the last line of a file had no newline, and is longer now: it is read again", args...)
	case cfg.Events != nil && objectStore == nil && splitsEvent(cfg, path, resumeOffset):
		text.Logger(cfg).Warn("the last event of a file has got more lines since it was read: they come as another event", args...)
	}
}

// continueAfterPass is called when a follower starts where a pass ended (fl.pos.atPassEnd), and the file has grown. That
// position may be in the middle of a line. The follower moves to the offset at which another pass would resume, which
// may be the start of that line.
func (fl *follower) continueAfterPass(ctx context.Context) error {
	path := fl.file.Name()
	// Reread the text before the position, to find where its last complete line ends.
	prefix, err := scanPrefix(ctx, fl.cfg, nil, path, 0, fl.pos.offset)
	switch {
	case err != nil:
		return err
	// trailingSum is the checksum of the text just before an offset. If it differs, the path names another file by now.
	case prefix.end.trailingSum != fl.pos.trailingSum:
		fl.pos.atPassEnd = false
		return nil
	}
	from := prefix.resumeOffset()
	if len(prefix.lookahead) > 0 { // The file has text after the position.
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
		// An ordinary error suffices, because the follower then searches for its file again. No new generation is needed.
		return fmt.Errorf("%s has changed just now", path)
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
