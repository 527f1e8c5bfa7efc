package read

import (
	"fmt"
	"sync"
	"time"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
)

// reasons has for each partition why the tap reads nothing there.
type reasons struct {
	sync.Map
	unended sync.Map // It has since when each followed file ends within a line.
}

// Idle returns one of the reasons, or "". See connector.TapCapabilities.
func (r *reasons) Idle() (why string) {
	for _, reason := range r.Range {
		why = max(why, reason.(string))
	}
	if why != "" {
		return why
	}
	for path, since := range r.unended.Range {
		if time.Since(since.(time.Time)) >= followLinger {
			why = max(why, fmt.Sprintf("the last line of %s waits for its newline", glob.EscapeInvalidUTF8(path.(string))))
		}
	}
	return why
}

// whyIdle returns why a watched partition has nothing to read; "": all is read, or soon will be.
func (p *pass) whyIdle() string {
	for _, f := range p.open {
		switch {
		case f.empty || f.part != nil:
		case platform.IsOpenForWriting(f.path):
			return fmt.Sprintf("%s is open for writing, and is read when it is closed: for a log, use follow instead of watch", glob.EscapeInvalidUTF8(f.path))
		case !f.quiet:
			return fmt.Sprintf("%s is still being written, and is read when it has not changed for %v", glob.EscapeInvalidUTF8(f.path), watchQuiet)
		}
	}
	if n, first := p.tap.Unreadable(p.partition); n > 0 {
		return "it cannot read " + first
	}
	if p.listing.unmatched != nil {
		return p.listing.unmatched.Error()
	}
	return ""
}
