package write

import (
	"weir/internal/connector"
	"weir/stream"
)

// DirectoryRejectFunc returns those of a directory sink whose files have such a name.
func DirectoryRejectFunc(name string) connector.RejectFunc {
	if CheckFileName(name) != nil { // It has a variable without a value.
		return nil
	}
	return connector.RejectWholeRecord(func(r *stream.Record) error {
		_, err := ExpandFileName(name, r)
		return err
	})
}
