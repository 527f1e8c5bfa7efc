package inputfile

import (
	"weir/internal/base/fileformat"
	"weir/internal/connector/text"
)

// A tap without "follow: true" reads its files in a pass, which takes the end of a file for the end of its last line, and
// of its last multi-line event. If the file was still being written, that may be wrong, and only the next run can notice:
// it finds that the appended text continues the line or the event. This file holds the warning for that case.

// growingFileRemedy is the advice in that warning. With these settings, a run leaves an incomplete line or event to the
// next run.
const growingFileRemedy = "for a file that grows, set follow: true, until: end"

// WarnIfContinued warns if text that was appended to a file continues its last line, CSV row or event. An earlier run
// has read readSize bytes of the file. Reading now resumes at resumeOffset, which is less than readSize if the last line
// has grown. objectStore is nil for a local file. The result says whether it has warned.
func WarnIfContinued(cfg text.Config, objectStore *ObjectView, path string, readSize, resumeOffset int64) bool {
	args := []any{"file", path}
	// Give the advice only where it works: objects, compressed files and files that are parsed as JSON cannot be followed.
	if objectStore == nil && fileformat.Compression(path) == "" && cfg.JSONPath == "" {
		args = append(args, "remedy", growingFileRemedy)
	}
	switch {
	case resumeOffset < readSize:
		text.Logger(cfg).Warn("the last line of a file had no newline, and is longer now: it is read again", args...)
	case cfg.Events != nil && objectStore == nil && splitsEvent(cfg, path, resumeOffset):
		text.Logger(cfg).Warn("the last event of a file has gained more lines since it was read: they form a separate event", args...)
	default:
		return false
	}
	return true
}

// splitsEvent reports whether the line before offset belongs to the same event as a later line.
func splitsEvent(cfg text.Config, path string, offset int64) bool {
	in, err := OpenUncompressed(path)
	if err != nil || offset == 0 {
		return false // The reader reports any error.
	}
	defer in.Close()
	start := max(0, offset-text.MinReadBytes)
	around := in.ReadTextAt(start, offset-start+text.MinReadBytes)
	return text.SplitsEvent(cfg, in.ReadTextAt(0, text.MinBlockBytes), around, int(offset-start))
}
