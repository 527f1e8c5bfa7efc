package read

import (
	"fmt"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/connector/file/read/filelist"
)

// Idle returns why a tap that watches for new files has no input, or "". The node calls it for its status. If there are
// several reasons, it picks the one that sorts last, so that the status is stable.
func (t *filesTap) Idle() (result string) {
	for _, reason := range t.idleReasons.Range {
		result = max(result, reason.(string))
	}
	return result
}

// idleReason returns why a tap that watches for new files has nothing to read in this pass, its current scan over the
// files of one partition. It returns "" if everything has been read, or soon will be.
func (p *pass) idleReason() string {
	// The candidates are the files that the read history does not cover.
	for _, f := range p.candidates {
		switch {
		case f.IsEmpty || f.Object != nil: // Nothing to report for an empty file, or for an object in a store such as S3.
		case platform.IsOpenForWriting(f.Path):
			return fmt.Sprintf("%s is open for writing, and is read when it is closed: for a log, use follow instead of watch", glob.EscapeInvalidUTF8(f.Path))
		case !f.IsQuiet: // The file has changed within the last WatchQuietPeriod.
			return fmt.Sprintf("%s is still being written, and is read when it has not changed for %v", glob.EscapeInvalidUTF8(f.Path), filelist.WatchQuietPeriod)
		}
	}
	// Unreadable counts the files and directories that were skipped because they cannot be read, and describes the first.
	if n, example := p.tap.Unreadable(p.partition); n > 0 {
		return "it cannot read " + example
	}
	if p.listing.NoMatchErr != nil { // One of the tap's glob patterns matches no file.
		return p.listing.NoMatchErr.Error()
	}
	return ""
}
