package read

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"math"
)

// A tail of CSV does not join its files to one text, since each has its own header. These methods implement text.FileSource.

// Exhausted is false, since Read tells of the end.
func (t *tail) Exhausted() bool { return false }

// MayBlock is false, since no read waits.
func (t *tail) MayBlock() bool { return false }

// Reopen returns the text of the file that was read last, whatever its name is by now.
func (s *follower) Reopen(path string) (io.ReadCloser, error) {
	switch in := cmp.Or(s.in, s.last); {
	case in == nil:
		return nil, fmt.Errorf("read the header of %s: %w", path, fs.ErrClosed)
	case in.packed != nil:
		return openInput(s.cfg, in.Name())
	default:
		return io.NopCloser(io.NewSectionReader(in, 0, math.MaxInt64)), nil
	}
}
