package read

import (
	"fmt"
	"sync"
	"time"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
)

// idleReasons lets "weir status" explain why a long-running file tap is not producing records. Such a tap either follows
// growing log files, or watches for new files and reads each once it is complete. The tap's readers store the reasons,
// and any goroutine may query them.
type idleReasons struct {
	// The embedded map holds a reason string for each partition or followed path.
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

// idleReason returns why a tap that watches for new files has nothing to read in this pass, its current scan over the
// files of one partition. It returns "" if everything has been read, or soon will be.
func (p *pass) idleReason() string {
	// The candidates are the files that the read history does not cover.
	for _, f := range p.candidates {
		switch {
		case f.isEmpty || f.object != nil: // Nothing to report for an empty file, or for an object in a store such as S3.
		case platform.IsOpenForWriting(f.path):
			return fmt.Sprintf("%s is open for writing, and is read when it is closed: for a log, use follow instead of watch", glob.EscapeInvalidUTF8(f.path))
		case !f.isQuiet: // The file has changed within the last watchQuietPeriod.
			return fmt.Sprintf("%s is still being written, and is read when it has not changed for %v", glob.EscapeInvalidUTF8(f.path), watchQuietPeriod)
		}
	}
	// Unreadable counts the files and directories that were skipped because they cannot be read, and describes the first.
	if n, example := p.tap.Unreadable(p.partition); n > 0 {
		return "it cannot read " + example
	}
	if p.listing.noMatchErr != nil { // One of the tap's glob patterns matches no file.
		return p.listing.noMatchErr.Error()
	}
	return ""
}
