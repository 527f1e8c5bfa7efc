package connector

import (
	"context"
	"fmt"
	"strings"
)

// A StateClearer is a tap or sink that leaves state outside the data directory, such as a consumer group's committed
// offsets or output files. The next run normally continues from that state. A run with --from-start begins anew, so it
// must remove the state first.
type StateClearer interface {
	// ClearState removes the external state. Call it only while the tap or sink is not in use. It may be called again
	// after a crash. It calls report to describe what it removed and what it left in place.
	ClearState(ctx context.Context, report func(message string)) error
}

// An OutputArchiver is a sink that can keep its output when its state is cleared.
type OutputArchiver interface {
	// ArchiveOutput is like ClearState, but renames the files whose text ClearState would destroy.
	ArchiveOutput(ctx context.Context, report func(message string)) error
}

// ResetState clears the external state of a tap or sink. With keepOutput, a sink renames its files.
func ResetState(ctx context.Context, c StateClearer, keepOutput bool, report func(message string)) error {
	if archiver, ok := c.(OutputArchiver); ok && keepOutput {
		return archiver.ArchiveOutput(ctx, report)
	}
	return c.ClearState(ctx, report)
}

// maxListedNames is the maximum number of names, such as file names, that FormatNames lists in one message to the user.
// It is about as many as a person will read.
const maxListedNames = 20

// FormatNames joins names with commas for a message. Beyond maxListedNames, it gives only the number of remaining
// names.
func FormatNames(names []string) string {
	if len(names) > maxListedNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedNames], ", "), len(names)-maxListedNames)
	}
	return strings.Join(names, ", ")
}
