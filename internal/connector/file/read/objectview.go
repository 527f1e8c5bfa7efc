package read

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// aheadMax is how many objects a tap of one partition opens before it reads them, since each request takes tens of milliseconds.
	aheadMax = 32
	// headBytes is how much of an object is read when it is opened. With aheadMax that is 8 MiB.
	headBytes = 256 << 10
	// headBytesMin is enough to tell the format of an object that is longer than its listing says.
	headBytesMin = 512
)

// view is the objects of a pass, in the versions that were listed. The goroutine of the pass's reader uses it.
type view struct {
	*objects
	files []found // sorted by path
	cfg   text.Config
	ahead int // how many objects are opened early

	ctx    context.Context   // of the call that reads: decompressors pass none on
	starts map[string]int64  // where the first line of each open range is
	early  map[string]*fetch // by path
}

// fetch is an object that a goroutine opens.
type fetch struct {
	cancel context.CancelFunc
	done   chan struct{}
	file   *objectFile
	err    error
}

// viewOf returns nil for files on a disk.
func (t *filesTap) viewOf(files []found) *view {
	if t.objects == nil {
		return nil
	}
	v := &view{objects: t.objects, files: files, cfg: t.cfg, starts: make(map[string]int64), early: make(map[string]*fetch)}
	if !t.apart() { // else the other partitions are read meanwhile
		v.ahead = aheadMax
	}
	return v
}

// part returns nil for a path that was not listed.
func (v *view) part(path string) *part {
	i, has := slices.BinarySearchFunc(v.files, path, func(f found, path string) int { return cmp.Compare(f.path, path) })
	if !has {
		return nil
	}
	return v.files[i].part
}

// expect begins to open the objects of the next tasks.
func (v *view) expect(next []task) {
	for _, t := range next[:min(len(next), v.ahead)] {
		if v.early[t.path] != nil {
			continue
		}
		ctx, cancel := context.WithCancel(context.WithoutCancel(v.ctx))
		f := &fetch{cancel: cancel, done: make(chan struct{})}
		v.early[t.path] = f
		go func() { // ended by the store's answer, or by close
			defer close(f.done)
			f.file, f.err = v.load(ctx, t.part)
		}()
	}
}

func (v *view) open(path string) (_ text.InputFile, err error) {
	var o *objectFile
	if f := v.early[path]; f != nil {
		if err := wait.For(v.ctx, f.done); err != nil {
			return nil, err
		}
		f.cancel()
		delete(v.early, path)
		o, err = f.file, f.err
	} else if p := v.part(path); p != nil {
		o, err = v.load(v.ctx, p)
	} else {
		err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, err
	}
	if o.first > 0 {
		v.starts[path] = o.start
	}
	return o, nil
}

// load opens a part. Only its bytes tell that an object is compressed, and must not be split. Then the first range has all of it, and the
// others are empty. Any goroutine may call it.
func (v *view) load(ctx context.Context, p *part) (*objectFile, error) {
	if !p.ranged() {
		return v.loadHead(ctx, p, headBytes)
	}
	size := int64(headBytesMin)
	if v.cfg.JSON {
		size = jsonl.HeadBytes
	}
	// The head is read as a range, so that a replaced object fails as it does for any range.
	whole, err := v.loadHead(ctx, &part{Object: p.Object, span: span{0, 1}}, size)
	if err != nil {
		return nil, err
	}
	whole.end = p.Size
	_ = whole.Close() // A read opens it again.
	switch {
	case text.IsParquet(whole):
		return &objectFile{view: v, part: p, start: p.first, groups: true, short: true}, nil
	case text.DetectCompression(whole, p.Path) == "" && text.WithJSONConversion(whole, nil, v.cfg) == nil && text.RejectUnsupportedFormat(whole) == nil:
		return v.loadHead(ctx, p, headBytes)
	case p.first == 0:
		return whole, nil
	}
	return &objectFile{view: v, part: p, start: p.end, short: true}, nil
}

// loadHead opens an object, finds the first line of a range, and reads a head of up to size bytes.
func (v *view) loadHead(ctx context.Context, p *part, size int64) (*objectFile, error) {
	o := &objectFile{view: v, part: p, start: max(0, p.first-1)}
	buf := make([]byte, max(headBytesMin, min(size, p.Size-o.start+1))) // One more byte shows the end.
	for seeks := p.first > 0; !o.ended && len(o.head) < len(buf) || seeks && !o.ended; {
		n, err := o.download(ctx, buf[len(o.head):], o.start+int64(len(o.head)))
		if err != nil && err != io.EOF {
			_ = o.Close()
			return nil, o.fault("open", err)
		}
		if seeks {
			skip := bytes.IndexByte(buf[:n], '\n') + 1
			if seeks = skip == 0; seeks {
				skip = n
			}
			n, o.start = copy(buf, buf[skip:n]), o.start+int64(skip)
		}
		o.head = buf[:len(o.head)+n]
		o.ended = err == io.EOF
		o.short = o.ended
		if o.lineless() {
			o.head, o.ended = nil, true
		}
	}
	o.ended = o.lineless()
	return o, nil
}

// unreplaced returns an error if a part is a range of an object that has another version now.
func (v *view) unreplaced(ctx context.Context, p *part) error {
	if !p.ranged() {
		return nil
	}
	o := &objectFile{view: v, part: p}
	defer o.Close()
	if _, err := o.download(ctx, make([]byte, 1), p.Size-1); errors.Is(err, ErrReplaced) {
		return o.fault("read", err)
	}
	return context.Cause(ctx) // an object that is gone or denied has no new version that anybody reads
}

// close ends what expect has begun.
func (v *view) close() {
	for _, f := range v.early {
		f.cancel()
	}
	for _, f := range v.early {
		if <-f.done; f.file != nil {
			_ = f.file.Close() // it has no errors
		}
	}
	clear(v.early)
}

// locate returns the object and the offset in it of an offset in a file of the view.
func (v *view) locate(path string, offset int64) (string, int64) {
	if start, ranged := v.starts[path]; ranged {
		return v.part(path).Path, start + offset
	}
	return path, offset
}

// objectFile is the file of a part: the lines that begin in its range.
type objectFile struct {
	view *view
	*part
	start  int64  // of the first line, in the object
	head   []byte // of the object, from start
	short  bool   // The object ends with the head.
	offset int64  // of the next Read, from start
	ended  bool   // the last line of the range was read
	groups bool   // It is a range of Parquet, which only rowsOf reads.

	body Download // nil: there is none
	at   int64    // where in the object body is
}

// lineless reports whether no line begins in the range. The last range has all that follows, whatever size was listed.
func (o *objectFile) lineless() bool { return o.start >= o.end && o.end < o.part.Size }

func (o *objectFile) download(ctx context.Context, p []byte, at int64) (int, error) {
	if o.body == nil || o.at != at {
		_ = o.Close()
		o.body, o.at = o.view.store.Open(o.Object, at), at
	}
	n, err := o.body.Read(ctx, p)
	o.at += int64(n)
	return n, err
}

// fault returns the error of the store as that of a file, so that nobody takes it for damaged data.
func (o *objectFile) fault(op string, err error) error {
	switch {
	case errors.Is(err, ErrReplaced) && o.ranged() && !o.view.cfg.Watch: // other partitions may be done with the old version
		err = errors.New("it was replaced while its ranges were read, so the output may mix both versions: run again to read the new one")
	case errors.Is(err, ErrReplaced):
		err = text.ResetErrorf("it was replaced since it was listed")
	case errors.Is(err, fs.ErrNotExist) && op == "read" && o.view.cfg.Watch:
		err = text.ResetErrorf("it was removed, and its rest is lost")
	case errors.Is(err, fs.ErrNotExist) && op == "read":
		err = errors.New("it was removed before all of it was read")
	case errors.Is(err, fs.ErrPermission):
		o.view.denied.Store(o.Path, denial{o.Version, err, time.Now().Add(deniedFor)})
		if op == "read" && o.view.cfg.Watch {
			err = text.ResetErrorf("its rest is left for later: %v", err)
		}
	}
	return &fs.PathError{Op: op, Path: o.Path, Err: err}
}

func (o *objectFile) Read(p []byte) (n int, err error) {
	at := o.start + o.offset
	switch {
	case o.ended:
		return 0, io.EOF
	case o.offset < int64(len(o.head)):
		n = copy(p, o.head[o.offset:])
	case o.short: // it came at once, however long ago that is
		return 0, io.EOF
	default:
		if n, err = o.download(o.view.ctx, p, at); err != nil && err != io.EOF {
			err = o.fault("read", err)
		}
	}
	if last := max(0, o.end-1-at); last < int64(n) && o.end < o.part.Size {
		if i := bytes.IndexByte(p[last:n], '\n'); i >= 0 {
			n, o.ended = int(last)+i+1, true
		}
	}
	o.offset += int64(n)
	return n, err
}

// ReadAt reads only the head, which tells the format. A later range has none.
func (o *objectFile) ReadAt(p []byte, offset int64) (int, error) {
	if o.first > 0 {
		return 0, io.EOF
	}
	return bytes.NewReader(o.head).ReadAt(p, offset)
}

// Seek goes to an offset that is before the end of the last line.
func (o *objectFile) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart {
		return 0, fmt.Errorf("seek in %s: %w", o.Path, errors.ErrUnsupported)
	}
	o.offset, o.ended = offset, o.lineless()
	return offset, nil
}

func (o *objectFile) Close() error {
	if o.body != nil {
		o.body.Close()
		o.body = nil
	}
	return nil
}

func (o *objectFile) Name() string { return o.Path }

func (o *objectFile) Stat() (fs.FileInfo, error) { return partInfo{o.part}, nil }

// readRest completes the body with what an object has beyond its listed size.
func (r *eachFile) readRest(f text.InputFile) error {
	most := text.MaxRecordBytes(r.tap.cfg)
	rest, err := io.ReadAll(io.LimitReader(f, int64(most+1-len(r.body))))
	r.body = append(r.body, rest...)
	if err == nil && len(r.body) > most {
		more, _ := io.Copy(io.Discard, f) // Only the message needs the size.
		return &FileSizeError{f.Name(), int64(len(r.body)) + more, most}
	}
	return err
}

// partInfo describes a part as a regular file.
type partInfo struct{ part *part }

func (i partInfo) Name() string { return path.Base(i.part.Path) }

func (i partInfo) Size() int64 { return i.part.end - i.part.first }

func (i partInfo) Mode() fs.FileMode { return 0o444 }

func (i partInfo) ModTime() time.Time { return i.part.Written }

func (i partInfo) IsDir() bool { return false }

func (i partInfo) Sys() any { return nil }

// objectReader is the reader of a pass over objects.
type objectReader struct{ passReader }

func (r objectReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	r.view.ctx = ctx
	return r.Reader.Next(ctx)
}

func (r objectReader) Close() error {
	r.view.close()
	return r.Reader.Close()
}

// Ledger fails at the end of a pass if an object of which it read a range has been replaced. A node that has started since then reads
// the new version of the other ranges, but leaves a partition that is not done to its reader.
func (r objectReader) Ledger(ctx context.Context, at stream.Position, done bool) ([]byte, error) {
	if done && !r.tap.cfg.Watch {
		for _, f := range r.open {
			if err := r.view.unreplaced(ctx, f.part); err != nil {
				return nil, err
			}
		}
	}
	return r.pass.Ledger(ctx, at, done)
}

// digests are sums of the hashes of stamps. The position of a pass over objects has them, since an object that came after the listing may
// have an older time than those that were listed.
type digests struct {
	read uint32 // of the objects before the place that this generation has read, and the reader's ledger lacks
	left uint32 // of the tasks in which and before which the place is
}

func digestOf(files ...found) (sum uint32) {
	for _, f := range files {
		sum += uint32(f.hash())
	}
	return sum
}

// digestsAt returns those of a place with this name. The places of a reader only rise.
func (p *pass) digestsAt(name string) digests {
	for ; len(p.same) > 0 && p.same[0].name < name; p.same = p.same[1:] {
		p.digests.read += digestOf(p.same[0])
	}
	for ; p.digested < len(p.todo) && p.todo[p.digested].name < name; p.digested++ {
		t := p.todo[p.digested]
		p.digests.left -= digestOf(t.found)
		if t.read != nil {
			p.digests.read += digestOf(t.found)
		}
	}
	return p.digests
}

// confirms reports whether the objects that seem read by their names and times are those that were read before a place.
func (p *pass) confirms(at place) bool {
	read := slices.DeleteFunc(slices.Clone(p.open), func(f found) bool { return f.name >= at.name || f.changed > at.listed })
	return len(read) == 0 || digestOf(read...) == at.digests.read
}
