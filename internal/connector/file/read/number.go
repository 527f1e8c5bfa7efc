package read

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"

	"weir/internal/connector/text"
)

// lineAt returns the number of the line that begins at an offset in the text of a file; 0: the file does not tell.
func lineAt(ctx context.Context, v *view, path string, was os.FileInfo, offset int64) int64 {
	if now, err := statRegular(path); v == nil && (err != nil || was != nil && !os.SameFile(was, now)) {
		return 0
	}
	return lineIn(ctx, text.Config{}, v, path, offset)
}

// lineIn counts the lines of a regular file before an offset.
func lineIn(ctx context.Context, c text.Config, v *view, path string, offset int64) int64 {
	in, err := openFor(c, v, path)
	if err != nil {
		return 0
	}
	defer in.Close()
	line, buf := int64(1), make([]byte, min(offset, text.DefaultMaxBlockBytes))
	for ; offset > 0; offset -= int64(len(buf)) {
		buf = buf[:min(offset, int64(len(buf)))]
		if _, err := io.ReadFull(in, buf); err != nil || ctx.Err() != nil {
			return 0
		}
		line += int64(bytes.Count(buf, []byte("\n")))
	}
	return line
}

// FileOfNext refuses the later ranges of an object, where At has another offset than the place.
func (s *files) FileOfNext(n int) (string, bool) {
	path, offset := s.Location()
	return path, offset == s.place.offset && (len(s.ends) == 0 || offset+int64(n) <= s.ends[0])
}

func (s *files) LineAt(ctx context.Context, offset int64) int64 {
	path, _ := s.Location()
	if _, err := statRegular(path); s.view == nil && err != nil {
		return 0
	}
	return lineIn(ctx, s.tap.cfg, s.view, path, offset)
}

// FileOfNext refuses the later ranges: each would have to count all that is before it.
func (s *ranged) FileOfNext(int) (string, bool) { return s.in.Name(), s.first == 0 }

func (s *ranged) LineAt(ctx context.Context, offset int64) int64 {
	if s.in.rows() != nil {
		return lineIn(ctx, s.cfg, nil, s.in.Name(), offset)
	}
	return lineAt(ctx, nil, s.in.Name(), s.in.info, offset)
}

// FileOfNext returns the name that the file had when it was opened.
func (s *follower) FileOfNext(int) (string, bool) {
	if in := cmp.Or(s.in, s.last); in != nil {
		return in.Name(), true
	}
	return "", false
}

func (s *follower) LineAt(ctx context.Context, offset int64) int64 {
	in := cmp.Or(s.in, s.last)
	return lineAt(ctx, nil, in.Name(), in.info, offset)
}
