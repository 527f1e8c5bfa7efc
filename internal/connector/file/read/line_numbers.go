package read

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"

	"weir/internal/connector/text"
)

// lineNumberIfSameFile is like lineNumberAt, but returns 0 if path no longer names the file that the caller has opened,
// which openedInfo describes.
func lineNumberIfSameFile(ctx context.Context, path string, openedInfo os.FileInfo, offset int64) int64 {
	if current, err := statRegular(path); err != nil || openedInfo != nil && !os.SameFile(openedInfo, current) {
		return 0
	}
	return lineNumberAt(ctx, text.Config{}, nil, path, offset)
}

// lineNumberAt returns the 1-based number of the line that starts at offset in a regular file, or 0 if the file cannot
// be read. objects presents the objects of an object store as files, and is nil for a local file.
//
// Records can carry the file and line that they came from, but positions store only byte offsets. A reader that resumes
// in the middle of a file therefore has to count the lines before that point. It uses the two methods of
// text.NumberedSource for that, which this file implements for each type that supplies the bytes of files. FileOfNext
// names the file of the next bytes, and LineAt counts the lines.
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

// FileOfNext returns the file that holds the next n bytes, and whether their lines can be numbered. A multiFileSource
// reads several files or objects one after the other. The lines cannot be numbered in two cases:
//
//   - The bytes span two files. To detect that, the current file's size must be known. It is finishedSizes[0] once the
//     source has read ahead to the end of that file.
//   - The bytes are in a large object that is split into byte ranges, and not in its first range. The offset that
//     Location returns, which counts from the start of the object, then differs from s.pos.offset.
func (s *multiFileSource) FileOfNext(n int) (string, bool) {
	path, offset := s.Location()
	return path, offset == s.pos.offset && (len(s.finishedSizes) == 0 || offset+int64(n) <= s.finishedSizes[0])
}

// LineAt returns the number of the line at offset in the current file, or 0 if that is unknown. It implements
// text.NumberedSource.
func (s *multiFileSource) LineAt(ctx context.Context, offset int64) int64 {
	path, _ := s.Location()
	if _, err := statRegular(path); s.storeView == nil && err != nil { // storeView is nil for local files.
		return 0
	}
	return lineNumberAt(ctx, s.tap.cfg, s.storeView, path, offset)
}

// FileOfNext implements text.NumberedSource for a rangeSource, which reads one byte range of a file. Only the first
// range has line numbers, since each later range would have to count all lines before it.
func (s *rangeSource) FileOfNext(int) (string, bool) { return s.file.Name(), s.start == 0 }

// LineAt implements text.NumberedSource.
func (s *rangeSource) LineAt(ctx context.Context, offset int64) int64 {
	if s.file.parquetReader() != nil { // The lines of a Parquet file are its decoded rows, and decoding needs s.cfg.
		return lineNumberAt(ctx, s.cfg, nil, s.file.Name(), offset)
	}
	return lineNumberIfSameFile(ctx, s.file.Name(), s.file.info, offset)
}

// FileOfNext implements text.NumberedSource for a followed log. It returns the name under which the current file was
// opened. While the follower is between two files of a rotation, it returns the name of the one that has just ended.
func (fl *follower) FileOfNext(int) (string, bool) {
	if in := cmp.Or(fl.file, fl.prevFile); in != nil {
		return in.Name(), true
	}
	return "", false
}

// LineAt implements text.NumberedSource.
func (fl *follower) LineAt(ctx context.Context, offset int64) int64 {
	in := cmp.Or(fl.file, fl.prevFile)
	return lineNumberIfSameFile(ctx, in.Name(), in.info, offset)
}
