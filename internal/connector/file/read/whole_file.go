package read

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"weir/internal/connector/badinput"
	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/internal/record/fileref"
	"weir/stream"
)

// Headers of a record that holds an entire file, in addition to text.HeaderPath and stream.HeaderRecord.
const (
	headerName = fileref.HeaderName // base name of the file
	// headerDir is the file's directory, relative to the fixed part of the tap's pattern. For logs/*/*.txt, the file
	// logs/web/a.txt has "web". A file directly in the fixed directory has ".".
	headerDir   = fileref.HeaderDir
	headerMtime = "mtime" // modification time (RFC 3339, UTC)
)

// FileSizeError reports a file that is too large for one record. It occurs only if the tap is read outside a node, because
// a node sends a reference to such a file.
type FileSizeError struct {
	File      string
	Size      int64 // bytes
	RecordMax int   // bytes
}

func (e *FileSizeError) Error() string {
	return fmt.Sprintf("%s has %d bytes, but the limit for a record is %d: raise record-max, to 64MiB at most", e.File, e.Size, e.RecordMax)
}

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *FileSizeError) ExitCode() int { return 65 }

// wholeFileReader is the reader for `records: file`, which turns each file into one record.
//
// The position after a record holds the file's name followed by a zero byte. That sorts directly after the name, so a
// reader resumes with the next file in order.
type wholeFileReader struct {
	tap *filesTap
	// names lists the remaining files in the order in which they are read. A name is the file's path, preceded by a sort key
	// if the patterns require another order than that of the paths. It is "" for a gap.
	names []string
	// pass tracks this scan for the read history, and is nil if the tap keeps none. pass.tasks has an entry for each file
	// of the scan, so its last len(names) entries correspond to names.
	pass          *pass
	pos           filepos.Position // just after the last record
	encodedPos    []byte           // reused buffer for the encoded pos
	body          []byte
	storeView     *inputfile.ObjectView // access to the object store; nil for local files
	stopRowWriter func() error          // set if pass is
}

// Next returns the next file as a record. The body and the position are valid until the next call. In place of a file
// that it skips, Next returns stream.ErrGap with a position, so that the later files keep their sequence numbers.
func (r *wholeFileReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if len(r.names) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	out, err := r.readNextFile(ctx)
	if err != nil && err != stream.ErrGap {
		return stream.Out{}, nil, err
	}
	return out, r.advance(), err
}

// readNextFile returns the record of the current file, or stream.ErrGap if that file is not to be sent.
func (r *wholeFileReader) readNextFile(ctx context.Context) (stream.Out, error) {
	p, path := r.pass, filepos.PathFromName(r.names[0])
	if p == nil {
		out, _, err := r.readRecord(ctx, path)
		out.Header[filetable.HeaderVersion] = r.tap.nextVersion(path, filetable.Version{}, out.Body).String()
		return out, err
	}
	i, old := len(p.tasks)-len(r.names), p.rows[path]
	isSkippable := old.Status == filetable.Done && text.TrackingOf(r.tap.Config).SkipsFinished
	switch {
	// In a resumed generation, an ack receipt or a sink may know the file's ID. The next generation redoes it with a new one.
	case path == "", old.Status == filetable.Redo && p.isResumed:
		return stream.Out{}, stream.ErrGap
	case r.storeView != nil:
		p.prefetchAfter(i)
	case isSkippable && old.Fingerprint == p.tasks[i].Hash():
		p.finishTask(i, old.Size, old.CRC)
		return stream.Out{}, stream.ErrGap
	}
	out, content, err := r.readRecord(ctx, path)
	_, isTooLarge := errors.AsType[*FileSizeError](err)
	isBadInput := isTooLarge && r.tap.Config.Watch
	switch {
	case isBadInput:
		if err := badinput.Report(ctx, err, nil); err != nil {
			return out, err
		}
	case p.skipOnOpenError(i, err):
		return stream.Out{}, stream.ErrGap
	case err != nil:
		return out, err
	}
	p.finishTask(i, content.Size, content.Checksum)
	row := filetable.Input{Version: r.tap.nextVersion(path, old.Version, out.Body), Status: filetable.Done, Fingerprint: p.tasks[i].Hash(),
		Size: content.Size, CRC: content.Checksum}
	if isBadInput || isSkippable && row.Digest == old.Digest || row.Digest == old.writtenDigest {
		p.rowWriter.put(path, row)
		return stream.Out{}, stream.ErrGap
	}
	p.startTask(i)
	entry := filecatalog.Entry{Path: path, To: content}
	if r.tap.Config.LedgerDir != "" && int64(len(out.Body)) == content.Size { // Otherwise the body only refers to the file.
		entry.AddText(out.Body, content, false)
	}
	entry.Save(r.tap.Config.LedgerDir)
	p.rowWriter.markSent(r.pos.PartitionOffset+1, path, row)
	out.Header[filetable.HeaderVersion] = row.Version.String()
	return out, nil
}

// readRecord reads a file, and also returns its size and checksum for the read history. The record has headers even if
// there is an error.
func (r *wholeFileReader) readRecord(ctx context.Context, path string) (stream.Out, filepos.TextID, error) {
	info, err := r.readBody(path)
	out := stream.Out{Header: map[string]string{
		stream.HeaderRecord: stream.RecordFile, text.HeaderPath: path, headerName: filepath.Base(path), headerDir: r.tap.relativeDir(path),
	}}
	var mode fs.FileMode
	if info != nil {
		out.Header[headerMtime] = info.ModTime().UTC().Format(time.RFC3339Nano)
		if r.storeView == nil { // An object has no permission bits.
			mode = info.Mode()
		}
	}
	out.Header[fileref.HeaderAttributes] = fileref.EncodeInputPerm(mode)
	// Add the configured headers that say where the record came from.
	for key, value := range text.OriginHeader(r.tap.Config.Origin, path, 0) {
		if key != text.HeaderPath && key != text.HeaderLine {
			out.Header[key] = value
		}
	}
	if sizeErr, tooLarge := errors.AsType[*FileSizeError](err); tooLarge {
		ref, crc, err := r.referTo(ctx, path, sizeErr)
		out.Body, out.Header[fileref.Header] = ref.Body(), ref.String()
		return out, filepos.TextID{Size: ref.Size, Checksum: crc}, err
	}
	out.Body = r.body
	return out, filepos.TextID{Size: int64(len(r.body)), Checksum: crc32.Checksum(r.body, filepos.CRCTable())}, err
}

// advance moves past the current file or gap, and returns the position after it.
func (r *wholeFileReader) advance() stream.Position {
	if r.names[0] != "" {
		r.pos.Name = r.names[0] + "\x00"
	}
	r.names = r.names[1:]
	r.pos.Head = filepos.HeadChecksum{}
	if r.pos.PartitionOffset == 0 {
		// Mark this position as the first of its generation. A tap refuses to resume from a first position if any file has
		// changed. It recognizes one by a non-empty head, which normally is a checksum of the start of the input. Only the mark
		// is needed here, so any nonzero length will do.
		r.pos.Head.End = 1
	}
	r.pos.PartitionOffset++ // Count files rather than bytes, since files may be empty.
	if r.pass != nil {
		// The position's inode field is otherwise unused here, so it stores how far the pass has got.
		r.pos.Inode = filepos.PassProgress{FilesLeft: len(r.names), InaccessibleDirs: r.pass.listing.InaccessibleDirs}.Pack()
		r.pos.Digests = r.pass.digestsAt(r.pos.Name)
	}
	r.encodedPos = r.pos.Append(r.encodedPos[:0])
	return r.encodedPos
}

// readBody reads an entire file into r.body, and returns its metadata.
func (r *wholeFileReader) readBody(path string) (fs.FileInfo, error) {
	f, err := inputfile.OpenUndecoded(r.storeView, path)
	if err != nil {
		return nil, fmt.Errorf("read the input: %w", err)
	}
	defer f.Close() // The file is only read.
	info, err := f.Stat()
	switch maxBytes := text.MaxRecordBytes(r.tap.Config); {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case !info.Mode().IsRegular():
		return nil, &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file: records: file needs one", path)}
	case info.Size() > int64(maxBytes):
		return info, &FileSizeError{path, info.Size(), maxBytes}
	}
	if size := int(info.Size()) + 1; cap(r.body) < size { // The extra byte reveals a file that is growing.
		r.body = make([]byte, size)
	}
	n, err := io.ReadFull(f, r.body[:cap(r.body)])
	r.body = r.body[:n]
	switch {
	case r.storeView != nil && int64(n) > info.Size() && (err == nil || errors.Is(err, io.ErrUnexpectedEOF)):
		return info, r.readBeyondListedSize(f)
	case err == nil:
		return nil, fmt.Errorf("read the input: %s grew while it was being read", path)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return info, nil
	}
	return nil, fmt.Errorf("read the input: %w", err)
}

// relativeDir returns the directory of a file, relative to the directory in which the wildcards of its pattern start.
// If several patterns lead to the file, the deepest such directory is used.
func (t *filesTap) relativeDir(path string) string {
	dir, deepest := ".", -1
	for _, base := range t.BaseDirs {
		rest, err := filepath.Rel(base, filepath.Dir(path))
		if err == nil && rest != ".." && !strings.HasPrefix(rest, "../") && len(base) > deepest {
			dir, deepest = rest, len(base)
		}
	}
	return dir
}

// Done marks the file before position as done in the table.
func (r *wholeFileReader) Done(position stream.Position, _ error) {
	if pos, err := filepos.Decode(position); err == nil && r.pass != nil {
		r.pass.rowWriter.markAcked(pos.PartitionOffset)
	}
}

// Close stores the remaining rows. No file is open between records.
func (r *wholeFileReader) Close() error {
	if r.pass == nil {
		return nil
	}
	return r.stopRowWriter()
}

// readBeyondListedSize appends the rest of an object that is longer than its listing says to r.body.
func (r *wholeFileReader) readBeyondListedSize(f text.InputFile) error {
	maxBytes := text.MaxRecordBytes(r.tap.Config)
	rest, err := io.ReadAll(io.LimitReader(f, int64(maxBytes+1-len(r.body))))
	r.body = append(r.body, rest...)
	if err == nil && len(r.body) > maxBytes {
		more, _ := io.Copy(io.Discard, f) // The size is needed only for the error message.
		return &FileSizeError{f.Name(), int64(len(r.body)) + more, maxBytes}
	}
	return err
}
