package worker

import (
	"fmt"

	"weir/internal/worker/docmerge"
	"weir/stream"
)

// checkNoOverwrite returns an error if the merge of a response has changed a field of its document. Users choose the fields that
// their own program prints, but a service may add any, such as the id of a completion. Other responses will do the same, so the
// error stops the role.
func checkNoOverwrite(before, after *docmerge.Object) error {
	name, found := docmerge.FirstChangedField(before, after)
	if !found {
		return nil
	}
	return &stream.ConfigError{Err: fmt.Errorf("the response would replace the field %.100q of the document: "+
		"to keep both, set under, as in under: response; to replace it, set overwrite: true", name)}
}
