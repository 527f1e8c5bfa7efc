package read

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"strings"
	"time"

	"weir/internal/badinput"
	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// Headers of a record that is a whole file, beside HeaderPath and stream.HeaderRecord.
const (
	headerName  = "name"  // of the file, without its directories
	headerDir   = "dir"   // below the part of the pattern that has no wildcard; "." where the file is there itself
	headerMtime = "mtime" // when the file was last written (RFC 3339, UTC)
)

// FileSizeError says that a file is too large for a record. Reading again does not help (exit 65).
type FileSizeError struct {
	File      string
	Size      int64 // bytes
	RecordMax int   // bytes
}

func (e *FileSizeError) Error() string {
	return fmt.Sprintf("%s has %d bytes, and a record at most %d: raise record-max, to 64MiB at most", e.File, e.Size, e.RecordMax)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *FileSizeError) ExitCode() int { return 65 }

// eachFile is the reader of a tap that makes a record of each file. The place behind a record has the name of its file,
// and a zero byte behind the name: so the next file is the first one that sorts behind it.
type eachFile struct {
	tap   *filesTap
	names []string // of the files that are left, as positions have them
	pass  *pass    // its last tasks are those of names; nil: there is no ledger
	place place
	mark  []byte
	body  []byte
	view  *view // has the objects; nil: the files are on a disk
}

// Next returns the next file. Body and mark are the caller's until the next call.
func (r *eachFile) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if len(r.names) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	name, path := r.names[0], pathOf(r.names[0])
	if r.view != nil {
		r.view.expect(r.pass.todo[len(r.pass.todo)-len(r.names)+1:])
	}
	written, err := r.read(path)
	_, large := errors.AsType[*FileSizeError](err)
	skipped := large && r.tap.cfg.Watch
	if skipped {
		badinput.Report(ctx, err)
		r.body = r.body[:0]
		err = nil
	}
	if r.pass != nil {
		i := len(r.pass.todo) - len(r.names)
		if r.pass.skips(i, err) {
			r.names = r.names[1:]
			return r.Next(ctx)
		}
		if err == nil {
			r.pass.begins(i)
			r.pass.ends(i, int64(len(r.body)), crc32.Checksum(r.body, castagnoli()))
			r.place.inode = progress{left: len(r.names) - 1, closed: r.pass.listing.closed}.pack()
		}
	}
	if err != nil {
		return stream.Out{}, nil, err
	}
	out := stream.Out{Body: r.body, Header: map[string]string{
		stream.HeaderRecord: stream.RecordFile, text.HeaderPath: path, headerName: filepath.Base(path), headerDir: r.tap.below(path),
		headerMtime: written.UTC().Format(time.RFC3339Nano),
	}}
	for key, value := range text.OriginHeader(r.tap.cfg.Origin, path, 0) {
		if key != text.HeaderPath && key != text.HeaderLine {
			out.Header[key] = value
		}
	}
	r.names = r.names[1:]
	r.place.head = head{}
	if r.place.before == 0 {
		r.place.head.end = 1 // so that locate refuses the first mark where any file has changed
	}
	r.place.before++ // files, not bytes: these may be empty
	r.place.name = name + "\x00"
	if r.view != nil {
		r.place.digests = r.pass.digestsAt(r.place.name)
	}
	r.mark = r.place.append(r.mark[:0])
	if skipped {
		return stream.Out{}, r.mark, stream.ErrGap
	}
	return out, r.mark, nil
}

// read reads a whole file into body, and returns when the file was written.
func (r *eachFile) read(path string) (written time.Time, err error) {
	f, err := openIn(r.view, path)
	if err != nil {
		return written, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // it is only read
	info, err := f.Stat()
	switch most := text.MaxRecordBytes(r.tap.cfg); {
	case err != nil:
		return written, fmt.Errorf("read the input: %w", err)
	case !info.Mode().IsRegular():
		return written, &stream.ConfigError{Err: fmt.Errorf("%s is no regular file: records: file needs one", path)}
	case info.Size() > int64(most):
		return written, &FileSizeError{path, info.Size(), most}
	}
	if size := int(info.Size()) + 1; cap(r.body) < size { // one more, to see the end
		r.body = make([]byte, size)
	}
	n, err := io.ReadFull(f, r.body[:cap(r.body)])
	r.body = r.body[:n]
	switch {
	case r.view != nil && int64(n) > info.Size() && (err == nil || errors.Is(err, io.ErrUnexpectedEOF)):
		return info.ModTime(), r.readRest(f)
	case err == nil:
		return written, fmt.Errorf("read the input: %s grows while it is read", path)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return info.ModTime(), nil
	}
	return written, fmt.Errorf("read the input: %w", err)
}

// below is the directory of a file, relative to the directory where the wildcards of its pattern begin. If several patterns
// lead to the file, the deepest such directory counts.
func (t *filesTap) below(path string) string {
	below, deepest := ".", -1
	for _, base := range t.bases {
		rest, err := filepath.Rel(base, filepath.Dir(path))
		if err == nil && rest != ".." && !strings.HasPrefix(rest, "../") && len(base) > deepest {
			below, deepest = rest, len(base)
		}
	}
	return below
}

// baseOf returns the directory where the wildcards or braces of a pattern begin.
func baseOf(pattern string) string {
	words, _ := glob.ExpandBraces(pattern) // it was checked
	common, _ := glob.LiteralPrefix(words[0])
	for _, word := range words[1:] {
		for text, _ := glob.LiteralPrefix(word); !strings.HasPrefix(text, common); {
			common = common[:len(common)-1]
		}
	}
	return filepath.Dir(common + "x")
}

// Done has nothing to do: a mark says all there is to know.
func (r *eachFile) Done(stream.Position, error) {}

// Close has nothing to close: between two records no file is open.
func (r *eachFile) Close() error { return nil }
