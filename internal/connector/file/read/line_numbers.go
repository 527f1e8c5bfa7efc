package read

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"

	"weir/internal/connector/text"
)

// lineNumberIfSameFile is lineNumberAt for a file that was opened earlier. It returns 0 if path no longer names that
// file. v is nil for a local file.
func lineNumberIfSameFile(ctx context.Context, v *objectView, path string, opened os.FileInfo, offset int64) int64 {
	if current, err := statRegular(path); v == nil && (err != nil || opened != nil && !os.SameFile(opened, current)) {
		return 0
	}
	return lineNumberAt(ctx, text.Config{}, v, path, offset)
}

// lineNumberAt returns the 1-based number of the line that starts at offset in a regular file, or 0 if the file cannot
// be read.
//
// Records can carry the file and line that they came from, but positions store only byte offsets. A reader that resumes
// in the middle of a file therefore counts the lines before that point, through the text.NumberedSource methods in this
// file.
func lineNumberAt(ctx context.Context, cfg text.Config, v *objectView, path string, offset int64) int64 {
	in, err := openText(cfg, v, path)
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

// FileOfNext returns the file that holds the next n bytes, and whether their lines can be numbered. They cannot if they
// span two files, or are in any byte range of an object but the first, where the offset in the object differs from that
// of the position. FileOfNext implements text.NumberedSource.
func (s *multiFileSource) FileOfNext(n int) (string, bool) {
	path, offset := s.Location()
	return path, offset == s.pos.offset && (len(s.finishedSizes) == 0 || offset+int64(n) <= s.finishedSizes[0])
}

// LineAt returns the number of the line at offset in the current file, or 0 if that is unknown. It implements
// text.NumberedSource.
func (s *multiFileSource) LineAt(ctx context.Context, offset int64) int64 {
	path, _ := s.Location()
	if _, err := statRegular(path); s.storeView == nil && err != nil {
		return 0
	}
	return lineNumberAt(ctx, s.tap.cfg, s.storeView, path, offset)
}

// FileOfNext implements text.NumberedSource. Only the first range of a file has line numbers, since each later range
// would have to count all lines before it.
func (s *rangeSource) FileOfNext(int) (string, bool) { return s.file.Name(), s.start == 0 }

// LineAt implements text.NumberedSource.
func (s *rangeSource) LineAt(ctx context.Context, offset int64) int64 {
	if s.file.parquetReader() != nil {
		return lineNumberAt(ctx, s.cfg, nil, s.file.Name(), offset)
	}
	return lineNumberIfSameFile(ctx, nil, s.file.Name(), s.file.info, offset)
}

// FileOfNext implements text.NumberedSource. It returns the name under which the file was opened.
func (fl *follower) FileOfNext(int) (string, bool) {
	if in := cmp.Or(fl.file, fl.prevFile); in != nil {
		return in.Name(), true
	}
	return "", false
}

// LineAt implements text.NumberedSource.
func (fl *follower) LineAt(ctx context.Context, offset int64) int64 {
	in := cmp.Or(fl.file, fl.prevFile)
	return lineNumberIfSameFile(ctx, nil, in.Name(), in.info, offset)
}
