package connector

import (
	"context"
	"fmt"
	"strings"
)

// A StateClearer is a tap or sink that leaves state outside the data directory, such as committed offsets or output
// files, on which its next run would build. A run with --from-start must remove that state first.
type StateClearer interface {
	// ClearState removes the external state. Call it only while the tap or sink is not in use. It may be called again
	// after a crash. It calls report to describe what it removed and what it left in place.
	ClearState(ctx context.Context, report func(message string)) error
}

// maxListedNames is how many files or rows one message names. It is about as many as a person will read.
const maxListedNames = 20

// FormatNames joins names with commas for a message. Beyond maxListedNames, it gives only the number of remaining
// names.
func FormatNames(names []string) string {
	if len(names) > maxListedNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedNames], ", "), len(names)-maxListedNames)
	}
	return strings.Join(names, ", ")
}
