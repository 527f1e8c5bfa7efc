package read

import (
	"context"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/inputfile"
)

// FileOfNext returns the file that holds the next n bytes, and whether their lines can be numbered. A multiFileSource
// reads several files or objects one after the other. The lines cannot be numbered in two cases:
//
//   - The bytes span two files. To detect that, the current file's size must be known. It is finishedSizes[0] once the
//     source has read ahead to the end of that file.
//   - The bytes are in a large object that is split into byte ranges, and not in its first range. The offset that
//     Location returns, which counts from the start of the object, then differs from s.pos.offset.
func (s *multiFileSource) FileOfNext(n int) (string, bool) {
	path, offset := s.Location()
	return path, offset == s.pos.Offset && (len(s.finishedSizes) == 0 || offset+int64(n) <= s.finishedSizes[0])
}

// LineAt returns the number of the line at offset in the current file, or 0 if that is unknown. It implements
// text.NumberedSource.
func (s *multiFileSource) LineAt(ctx context.Context, offset int64) int64 {
	path, _ := s.Location()
	if _, err := filelist.StatRegular(path); s.storeView == nil && err != nil { // storeView is nil for local files.
		return 0
	}
	return inputfile.LineNumberAt(ctx, s.tap.Config, s.storeView, path, offset)
}

// FileOfNext implements text.NumberedSource for a rangeSource, which reads one byte range of a file. Only the first
// range has line numbers, since each later range would have to count all lines before it.
func (s *rangeSource) FileOfNext(int) (string, bool) { return s.file.Name(), s.Start == 0 }

// LineAt implements text.NumberedSource.
func (s *rangeSource) LineAt(ctx context.Context, offset int64) int64 {
	if s.file.IsParquet() { // The lines of a Parquet file are its decoded rows, and decoding needs s.cfg.
		return inputfile.LineNumberAt(ctx, s.cfg, nil, s.file.Name(), offset)
	}
	return inputfile.LineNumberIfSameFile(ctx, s.file.Name(), s.file.Info, offset)
}
