package connector

import (
	"context"
	"fmt"
	"strings"
)

// StateClearer is a tap or a sink that leaves something outside the data directory on which its next run would build.
type StateClearer interface {
	// ClearState removes that, for --from-start. Call it only while the tap or sink is not in use. It may be called again after a crash.
	// say is told what it has removed, and what it leaves.
	ClearState(ctx context.Context, say func(sentence string)) error
}

// namedMax is how many files or rows a sentence names: about as many as a person reads.
const namedMax = 20

// FormatNames lists names for a sentence. If there are many, it counts the last ones.
func FormatNames(names []string) string {
	if len(names) > namedMax {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namedMax], ", "), len(names)-namedMax)
	}
	return strings.Join(names, ", ")
}
