package read

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"math"
)

// The methods in this file implement text.FileSource, which the CSV reader needs in order to follow a log. A fileTail
// reads one followed path without blocking. Each CSV file has its own header, so the tail does not join successive files
// into one text as it does for plain lines.

// Exhausted returns false, since Read reports the end of the input.
func (t *fileTail) Exhausted() bool { return false }

// MayBlock returns false, since a tail's reads never block.
func (t *fileTail) MayBlock() bool { return false }

// Reopen returns the text of the most recently read file from its start, even if that file has been renamed.
func (fl *follower) Reopen(path string) (io.ReadCloser, error) {
	switch in := cmp.Or(fl.file, fl.prevFile); {
	case in == nil:
		return nil, fmt.Errorf("read the header of %s: %w", path, fs.ErrClosed)
	case in.decoder != nil:
		return openToFollow(fl.cfg, in.Name())
	default:
		return io.NopCloser(io.NewSectionReader(in, 0, math.MaxInt64)), nil
	}
}
