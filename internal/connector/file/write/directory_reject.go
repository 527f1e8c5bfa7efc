package write

import (
	"weir/internal/connector"
	"weir/stream"
)

// DirectoryRejectFunc returns a function that predicts, without touching the disk, which records a directory sink with
// this file name template would reject. It returns nil if the template cannot be parsed.
func DirectoryRejectFunc(template string) connector.RejectFunc {
	if CheckFileName(template) != nil { // The template contains a variable, such as ${X}, that has not been expanded yet.
		return nil
	}
	// A file name belongs to an entire record, so the sink never rejects individual lines.
	return connector.RejectWholeRecord(func(r *stream.Record) error {
		_, err := ExpandFileName(template, r)
		return err
	})
}
