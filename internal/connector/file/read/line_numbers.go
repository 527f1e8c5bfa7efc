package read

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"

	"weir/internal/connector/text"
)

// lineNumberIfSameFile returns the number of the line at offset in a file that was opened earlier. It returns 0 if path
// no longer names that file. objects presents the objects of an object store as files, and is nil for a local file.
func lineNumberIfSameFile(ctx context.Context, objects *objectView, path string, opened os.FileInfo, offset int64) int64 {
	if current, err := statRegular(path); objects == nil && (err != nil || opened != nil && !os.SameFile(opened, current)) {
		return 0
	}
	return lineNumberAt(ctx, text.Config{}, objects, path, offset)
}

// lineNumberAt returns the 1-based number of the line that starts at offset in a regular file, or 0 if the file cannot
// be read.
//
// Records can carry the file and line that they came from, but positions store only byte offsets. A reader that resumes
// in the middle of a file therefore counts the lines before that point, through the text.NumberedSource methods in this
// file.
func lineNumberAt(ctx context.Context, cfg text.Config, objects *objectView, path string, offset int64) int64 {
	in, err := openText(cfg, objects, path)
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

// FileOfNext returns the file that holds the next n bytes, and whether their lines can be numbered. It implements
// text.NumberedSource. The lines cannot be numbered in two cases:
//
//   - The bytes span two files. The source reads ahead, and finishedSizes has the sizes of the files that it has read to
//     their end, starting with the current one.
//   - A large object is read in several byte ranges, and this is not the first range. The offset in the object then
//     differs from the offset that the position stores.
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

// FileOfNext implements text.NumberedSource for a rangeSource, which reads one byte range of a file. Only the first
// range has line numbers, since each later range would have to count all lines before it.
func (s *rangeSource) FileOfNext(int) (string, bool) { return s.file.Name(), s.start == 0 }

// LineAt implements text.NumberedSource.
func (s *rangeSource) LineAt(ctx context.Context, offset int64) int64 {
	if s.file.parquetReader() != nil {
		return lineNumberAt(ctx, s.cfg, nil, s.file.Name(), offset)
	}
	return lineNumberIfSameFile(ctx, nil, s.file.Name(), s.file.info, offset)
}

// FileOfNext implements text.NumberedSource for a followed log. It returns the name under which the current file was
// opened. After a rotation, that is the previous file until the next one has been opened.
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
