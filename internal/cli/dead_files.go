package cli

import (
	"path"

	"weir/internal/base/terminal"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/record/fileref"
)

// formatFilePrefix names the file of a dead letter before its reason, relative to the tap's pattern. It returns "" if the
// record is not from a file of `records: file`.
func formatFilePrefix(l dead.Letter) string {
	dir, name := l.Header[fileref.HeaderDir], l.Header[fileref.HeaderName]
	if dir == "" || name == "" {
		return ""
	}
	return terminal.Sanitize(path.Join(dir, name)) + ": "
}

// largeBodyError tells the user where to find the content of a dead letter that refers to a file.
func largeBodyError(l dead.Letter) error {
	location := l.Header[fileref.HeaderPath]
	if ref, _ := fileref.Of(l.Header); ref.Kind == fileref.Output {
		location = path.Join(dead.FilesDir, ref.Digest) + " in the data directory of node " + l.Keeper
	}
	return exitcode.Errorf(exitcode.Failed, "dead letter %s is a file above record-max, which --body cannot print: read %s", l.ID, location)
}
