package gctune

import (
	"math"
	"os"
	"runtime/debug"
)

// softLimitPercent leaves the rest of a hard limit for the program's code, and for memory that Go does not manage.
const softLimitPercent = 85

// StayBelow makes the collector work harder as the process approaches a limit at which it would be killed. It does nothing
// if GOMEMLIMIT or the program has set a limit. Child processes do not inherit the setting.
func StayBelow(hardLimitBytes int64) {
	if os.Getenv("GOMEMLIMIT") == "" && debug.SetMemoryLimit(-1) == math.MaxInt64 { // -1 only reads the limit
		debug.SetMemoryLimit(hardLimitBytes / 100 * softLimitPercent)
	}
}
