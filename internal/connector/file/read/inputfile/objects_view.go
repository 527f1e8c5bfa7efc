package inputfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/text"
)

const (
	// maxPrefetches is how many objects a tap with one partition opens ahead of reading them, since each request takes
	// tens of milliseconds.
	maxPrefetches = 32
	// objectHeadBytes is the size of an object's head: its first bytes, which are downloaded and buffered when it is opened.
	// All prefetches together hold 8 MiB.
	objectHeadBytes = 256 << 10
	// minObjectHeadBytes is enough to detect the format, even of an object that is longer than its listing says.
	minObjectHeadBytes = 512
)

// ObjectView lets the code for local files read an object store. It presents the objects of one pass (one scan over a
// fixed set of inputs) as files, in the versions that were listed. A large object may be split into byte ranges, each of
// which appears as a file under a path of its own. An extent is either an entire object or one such range.
//
// The view prefetches the next objects to hide the latency of requests. Only the goroutine of the pass's reader may use
// it, except where noted.
type ObjectView struct {
	source        *filelist.ObjectSource
	files         []filelist.File // sorted by path
	cfg           text.Config
	prefetchLimit int // how many objects are opened ahead

	// Context is the context of the current call to the reader. It is stored because decompressors do not pass one through.
	Context context.Context
	// OnlyRefers makes the view open objects without a request, for a reader that sends references to them.
	OnlyRefers bool
	// lineStarts maps the path of each opened range, except an object's first, to the offset of its first line.
	lineStarts map[string]int64
	prefetches map[string]*prefetch // by path
}

// prefetch is an object that a background goroutine is opening. file and err are valid once done is closed.
type prefetch struct {
	cancel context.CancelFunc
	done   chan struct{}
	file   *objectFile
	err    error
}

// NewObjectView returns the view of files, which must be sorted by path, or nil if l lists local files.
func NewObjectView(l *filelist.Lister, files []filelist.File) *ObjectView {
	if l.Objects == nil {
		return nil
	}
	v := &ObjectView{source: l.Objects, files: files, cfg: l.Config, lineStarts: make(map[string]int64), prefetches: make(map[string]*prefetch)}
	// Several partitions are read concurrently, which already hides the latency of their requests.
	if !l.IsPartitioned() {
		v.prefetchLimit = maxPrefetches
	}
	return v
}

// FindExtent returns the object or range that was listed under path, or nil.
func (v *ObjectView) FindExtent(path string) *filelist.Extent {
	f, _ := filelist.Find(v.files, path)
	return f.Object
}

// StartPrefetches starts to open, in the background, the first few of the n objects that are read next. next returns each.
func (v *ObjectView) StartPrefetches(n int, next func(i int) filelist.File) {
	for i := range min(n, v.prefetchLimit) {
		t := next(i)
		if v.prefetches[t.Path] != nil || v.refersTo(t.Object) {
			continue
		}
		ctx, cancel := context.WithCancel(context.WithoutCancel(v.Context))
		f := &prefetch{cancel: cancel, done: make(chan struct{})}
		v.prefetches[t.Path] = f
		go func() { // Ends when the store responds, or when close cancels it.
			defer close(f.done)
			f.file, f.err = v.openExtent(ctx, t.Object)
		}()
	}
}

// refersTo reports whether OnlyRefers applies to an object. Without a version, nothing would show that a download belongs to its
// reference. extent may be nil.
func (v *ObjectView) refersTo(extent *filelist.Extent) bool {
	return v.OnlyRefers && extent != nil && extent.Version != ""
}

// open returns the object or range at path as a file, using its prefetch if there is one.
func (v *ObjectView) open(path string) (_ text.InputFile, err error) {
	var o *objectFile
	if f := v.prefetches[path]; f != nil {
		if err := wait.For(v.Context, f.done); err != nil {
			return nil, err
		}
		f.cancel()
		delete(v.prefetches, path)
		o, err = f.file, f.err
	} else if extent := v.FindExtent(path); v.refersTo(extent) {
		return referredObject{&objectFile{view: v, Extent: extent}}, nil
	} else if extent != nil {
		o, err = v.openExtent(v.Context, extent)
	} else {
		err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, err
	}
	if o.Start > 0 {
		v.lineStarts[path] = o.lineStart
	}
	return o, nil
}

// openExtent opens an object or a range of one. Ranges are assigned from the listing, but only the content may reveal
// that an object is compressed and cannot be split. In that case the first range gets the entire object, and the others
// are empty. openExtent is safe for concurrent use.
func (v *ObjectView) openExtent(ctx context.Context, extent *filelist.Extent) (*objectFile, error) {
	if !extent.IsRange() {
		return v.openWithHead(ctx, extent, objectHeadBytes)
	}
	size := int64(minObjectHeadBytes)
	if v.cfg.JSON || text.ReadsJSONFileRows(v.cfg, extent.Path) {
		size = jsonl.HeadBytes
	}
	// Download the start of the object, to detect its format. Request it as the range [0, 1), because wrapError reports a
	// replaced object differently if it is read in ranges.
	entireObject, err := v.openWithHead(ctx, &filelist.Extent{Object: extent.Object, ByteRange: filelist.ByteRange{Start: 0, End: 1}}, size)
	if err != nil {
		return nil, err
	}
	entireObject.End = extent.Size // From here on, the file covers the entire object.
	_ = entireObject.Close()       // The next read reopens the download.
	switch {
	// The Parquet reader fetches the row groups of this range itself.
	case text.IsParquet(entireObject):
		return &objectFile{view: v, Extent: extent, lineStart: extent.Start, isParquetRange: true, endsWithHead: true}, nil // endsWithHead keeps Read from downloading anything.
	// The object is not compressed, needs no conversion to JSON Lines, and is in a supported format. So it is plain text,
	// which can be split at any line.
	case text.DetectCompression(entireObject, extent.Path) == "" && text.WithJSONConversion(entireObject, nil, v.cfg) == nil && text.RejectUnsupportedFormat(entireObject) == nil:
		return v.openWithHead(ctx, extent, objectHeadBytes)
	case extent.Start == 0:
		return entireObject, nil
	}
	// Return an empty file.
	return &objectFile{view: v, Extent: extent, lineStart: extent.End, endsWithHead: true}, nil
}

// openWithHead opens an object, skips to the first line of the range, and buffers up to size bytes from there.
func (v *ObjectView) openWithHead(ctx context.Context, extent *filelist.Extent, size int64) (*objectFile, error) {
	// Start one byte before the range. If that byte is a newline, the range's first line begins exactly at its start.
	o := &objectFile{view: v, Extent: extent, lineStart: max(0, extent.Start-1)}
	buf := make([]byte, max(minObjectHeadBytes, min(size, extent.Size-o.lineStart+1))) // The extra byte reveals the end.
	for seekingLine := extent.Start > 0; !o.reachedEnd && len(o.head) < len(buf) || seekingLine && !o.reachedEnd; {
		n, err := o.downloadAt(ctx, buf[len(o.head):], o.lineStart+int64(len(o.head)))
		if err != nil && err != io.EOF {
			_ = o.Close()
			return nil, o.wrapError("open", err)
		}
		if seekingLine {
			skip := bytes.IndexByte(buf[:n], '\n') + 1
			if seekingLine = skip == 0; seekingLine {
				skip = n
			}
			n, o.lineStart = copy(buf, buf[skip:n]), o.lineStart+int64(skip)
		}
		o.head = buf[:len(o.head)+n]
		o.reachedEnd = err == io.EOF
		o.endsWithHead = o.reachedEnd
		if o.hasNoLines() {
			o.head, o.reachedEnd = nil, true
		}
	}
	// In the loop, reachedEnd meant that the download was over. For Read it means that all lines have been returned, which so
	// far is true only if there are none.
	o.reachedEnd = o.hasNoLines()
	return o, nil
}

// CheckNotReplaced returns an error if extent is a range of an object that has a different version by now.
func (v *ObjectView) CheckNotReplaced(ctx context.Context, extent *filelist.Extent) error {
	if !extent.IsRange() {
		return nil
	}
	o := &objectFile{view: v, Extent: extent}
	defer o.Close()
	if _, err := o.downloadAt(ctx, make([]byte, 1), extent.Size-1); errors.Is(err, filelist.ErrReplaced) {
		return o.wrapError("read", err)
	}
	// Other errors do not matter. If the object was deleted or access is denied, no other node can read a new version either.
	return context.Cause(ctx)
}

// Close cancels all prefetches, and waits for their goroutines.
func (v *ObjectView) Close() {
	for _, f := range v.prefetches {
		f.cancel()
	}
	for _, f := range v.prefetches {
		if <-f.done; f.file != nil {
			_ = f.file.Close() // Close never fails.
		}
	}
	clear(v.prefetches)
}

// ObjectOffset translates an offset in one of the view's files to the object's real path and the offset in it.
func (v *ObjectView) ObjectOffset(path string, offset int64) (string, int64) {
	if start, ranged := v.lineStarts[path]; ranged {
		return v.FindExtent(path).Path, start + offset
	}
	return path, offset
}

// objectFile presents an object, or a byte range of one, as a file that holds the lines which start within that range.
type objectFile struct {
	view *ObjectView
	*filelist.Extent
	lineStart      int64  // offset in the object of the first line
	head           []byte // buffered bytes of the object, from lineStart on
	endsWithHead   bool   // head reaches the end of the object
	offset         int64  // of the next Read, relative to lineStart
	reachedEnd     bool   // the last line of the range has been read
	isParquetRange bool   // only newParquetReader reads such a file

	download       filelist.Download // nil if no download is open
	downloadOffset int64             // offset in the object of the download's next byte
}

// hasNoLines reports whether no line starts in the range. The last range extends to the real end of the object,
// whatever size was listed.
func (o *objectFile) hasNoLines() bool { return o.lineStart >= o.End && o.End < o.Extent.Size }

// downloadAt reads from an offset in the object. It reuses the open download if that is at the right offset.
func (o *objectFile) downloadAt(ctx context.Context, p []byte, offset int64) (int, error) {
	if o.download == nil || o.downloadOffset != offset {
		_ = o.Close()
		o.download, o.downloadOffset = o.view.source.Store.Open(o.Object, offset), offset
	}
	n, err := o.download.Read(ctx, p)
	o.downloadOffset += int64(n)
	return n, err
}

// wrapError turns an error of the store into a *fs.PathError, so that callers do not mistake it for damaged data. It
// also records denied access, so that listings omit the object for a while.
func (o *objectFile) wrapError(op string, err error) error {
	switch {
	// Each range is a partition, and other ranges of the old version may already be finished. Starting this one over would
	// silently mix the versions, so fail. A tap with Watch, which keeps looking for new objects, takes the next case.
	case errors.Is(err, filelist.ErrReplaced) && o.IsRange() && !o.view.cfg.Watch:
		err = errors.New("it was replaced while its ranges were read, so the output may mix both versions: run again to read the new one")
	// ResetErrorf returns a stream.ErrReset. It tells weir that the position is no longer valid, so a new generation starts.
	case errors.Is(err, filelist.ErrReplaced):
		err = text.ResetErrorf("it was replaced since it was listed")
	case errors.Is(err, fs.ErrNotExist) && op == "read" && o.view.cfg.Watch:
		err = text.ResetErrorf("it was removed, and its unread part is lost")
	case errors.Is(err, fs.ErrNotExist) && op == "read":
		err = errors.New("it was removed before all of it was read")
	case errors.Is(err, fs.ErrPermission):
		o.view.source.RecordDenied(o.Object, err)
		if op == "read" && o.view.cfg.Watch {
			err = text.ResetErrorf("its unread part will be read later: %v", err)
		}
	}
	return &fs.PathError{Op: op, Path: o.Path, Err: err}
}

func (o *objectFile) Read(p []byte) (n int, err error) {
	absOffset := o.lineStart + o.offset
	switch {
	case o.reachedEnd:
		return 0, io.EOF
	case o.offset < int64(len(o.head)):
		n = copy(p, o.head[o.offset:])
	case o.endsWithHead: // The head already reached the end of the object, so there is nothing to download.
		return 0, io.EOF
	default:
		if n, err = o.downloadAt(o.view.Context, p, absOffset); err != nil && err != io.EOF {
			err = o.wrapError("read", err)
		}
	}
	// From the last byte of the range on, stop at the next newline.
	if last := max(0, o.End-1-absOffset); last < int64(n) && o.End < o.Extent.Size {
		if i := bytes.IndexByte(p[last:n], '\n'); i >= 0 {
			n, o.reachedEnd = int(last)+i+1, true
		}
	}
	o.offset += int64(n)
	return n, err
}

// ReadAt reads only from the buffered head, which suffices to detect the format. For any range but the first, it
// returns io.EOF.
func (o *objectFile) ReadAt(p []byte, offset int64) (int, error) {
	if o.Start > 0 {
		return 0, io.EOF
	}
	return bytes.NewReader(o.head).ReadAt(p, offset)
}

// Seek moves to an offset, which must be before the end of the last line. Only io.SeekStart is supported.
func (o *objectFile) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart {
		return 0, fmt.Errorf("seek in %s: %w", o.Path, errors.ErrUnsupported)
	}
	o.offset, o.reachedEnd = offset, o.hasNoLines()
	return offset, nil
}

func (o *objectFile) Close() error {
	if o.download != nil {
		o.download.Close()
		o.download = nil
	}
	return nil
}

func (o *objectFile) Name() string { return o.Path }

func (o *objectFile) Stat() (fs.FileInfo, error) { return extentInfo{o.Extent}, nil }

// referredObject is an object that another node will download. It counts as too large for any record, and so becomes a reference.
type referredObject struct{ *objectFile }

func (o referredObject) Stat() (fs.FileInfo, error) { return referredInfo{extentInfo{o.Extent}}, nil }

type referredInfo struct{ extentInfo }

func (referredInfo) Size() int64 { return math.MaxInt64 }

// extentInfo is the fs.FileInfo that describes an Extent as a regular file.
type extentInfo struct{ extent *filelist.Extent }

func (i extentInfo) Name() string { return path.Base(i.extent.Path) }

func (i extentInfo) Size() int64 { return i.extent.End - i.extent.Start }

func (i extentInfo) Mode() fs.FileMode { return 0o444 }

func (i extentInfo) ModTime() time.Time { return i.extent.Written }

func (i extentInfo) IsDir() bool { return false }

func (i extentInfo) Sys() any { return nil }
