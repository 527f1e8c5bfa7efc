package inputfile

import (
	"bytes"
	"context"
	"io"
	"os"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/text"
)

// LineNumberIfSameFile is like LineNumberAt, but returns 0 if path no longer names the file that the caller has opened,
// which openedInfo describes.
func LineNumberIfSameFile(ctx context.Context, path string, openedInfo os.FileInfo, offset int64) int64 {
	if current, err := filelist.StatRegular(path); err != nil || openedInfo != nil && !os.SameFile(openedInfo, current) {
		return 0
	}
	return LineNumberAt(ctx, text.Config{}, nil, path, offset)
}

// LineNumberAt returns the 1-based number of the line that starts at offset in a regular file, or 0 if the file cannot
// be read. objects presents the objects of an object store as files, and is nil for a local file.
//
// Records can carry the file and line that they came from, but positions store only byte offsets. A reader that resumes
// in the middle of a file therefore has to count the lines before that point. It uses the two methods of
// text.NumberedSource for that, which this file implements for each type that supplies the bytes of files. FileOfNext
// names the file of the next bytes, and LineAt counts the lines.
func LineNumberAt(ctx context.Context, cfg text.Config, objects *ObjectView, path string, offset int64) int64 {
	in, err := Open(cfg, objects, path)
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
