package follow

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"math"

	"weir/internal/connector/file/read/inputfile"
)

// The methods in this file implement text.FileSource, which the CSV reader needs in order to follow a log. A follower
// tracks one path through log rotations. A fileTail embeds a follower, and reads it without blocking. For plain lines, a
// fileTail presents the successive files as one continuous text. For CSV it keeps them apart, because each file has its
// own header row.

// Exhausted reports whether no files remain. It always returns false, because a fileTail reports the end of its input
// through its Read method instead.
func (t *fileTail) Exhausted() bool { return false }

// MayBlock returns false, since a tail's reads never block.
func (t *fileTail) MayBlock() bool { return false }

// Reopen returns the text of the most recently read file from its start, so that the CSV reader can read the header. It
// works even if that file has been renamed.
func (fl *follower) Reopen(path string) (io.ReadCloser, error) {
	switch file := cmp.Or(fl.file, fl.prevFile); {
	case file == nil:
		return nil, fmt.Errorf("read the header of %s: %w", path, fs.ErrClosed)
	case file.IsDecoded(): // The file must be decompressed or converted, so open it again with a new decoder.
		return inputfile.OpenToFollow(fl.cfg, file.Name())
	default:
		return io.NopCloser(io.NewSectionReader(file, 0, math.MaxInt64)), nil
	}
}
