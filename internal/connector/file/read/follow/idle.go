package follow

import (
	"fmt"
	"sync"
	"time"

	"weir/internal/base/glob"
)

// idleReasons lets "weir status" explain why a following tap is not producing records. The tap's readers store the
// reasons, and any goroutine may query them.
type idleReasons struct {
	// The embedded map holds a reason string for each followed path.
	sync.Map
	// partialLineSince maps a followed path to the time.Time since which the file's last line has lacked its newline.
	partialLineSince sync.Map
}

// Idle returns why the tap has no input, or "". It is an optional method of taps, which the node calls for its status.
// If there are several reasons, it picks the one that sorts last, so that the status is stable.
func (r *idleReasons) Idle() (result string) {
	for _, reason := range r.Range {
		result = max(result, reason.(string))
	}
	if result != "" {
		return result
	}
	for path, since := range r.partialLineSince.Range {
		// A writer may pause briefly in the middle of a line, so report only a longer wait. rotationGracePeriod, the time for
		// which a rotated log is still read, also serves as the threshold here.
		if time.Since(since.(time.Time)) >= rotationGracePeriod {
			result = max(result, fmt.Sprintf("the last line of %s waits for its newline", glob.EscapeInvalidUTF8(path.(string))))
		}
	}
	return result
}
