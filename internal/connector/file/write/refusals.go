package write

import (
	"weir/internal/connector"
	"weir/stream"
)

// DirectoryRefusals returns those of a directory sink whose files have such a name.
func DirectoryRefusals(name string) connector.Refusals {
	if CheckFileName(name) != nil { // It has a variable without a value.
		return nil
	}
	return connector.RefuseWhole(func(r *stream.Record) error {
		_, err := FileName(name, r)
		return err
	})
}
