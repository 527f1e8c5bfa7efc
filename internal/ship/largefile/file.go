package largefile

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/zeebo/xxh3"

	"weir/internal/base/platform"
	"weir/internal/record/fileref"
)

const (
	// bufferBytes is the size of one read or write. A buffer fits into a core's cache.
	bufferBytes = 256 << 10
	// copyChunkBytes is how much of a local file is copied between two checks for cancellation.
	copyChunkBytes = 64 << 20
)

var buffers = sync.Pool{New: func() any { return new([bufferBytes]byte) }}

// File is the content of a reference on this machine, open for reading. It is not safe for concurrent use.
type File struct {
	*os.File
	request *request
	// verifiedVersion is the state of the inode in which the content is known to be right.
	verifiedVersion string
	isDownload      bool // the file is a private copy in the scratch directory
}

// verify returns an error unless the file still has the content of its reference. It reads the file only if the inode
// shows a modification. Call it after the content has been read.
func (f *File) verify(ctx context.Context) error {
	if f.isDownload {
		return nil
	}
	info, err := f.Stat()
	if err != nil || versionOf(info) == f.verifiedVersion {
		return err
	}
	ref := f.request.ref
	digest, err := hashContent(ctx, io.NewSectionReader(f, 0, ref.Size+1))
	if err != nil {
		return err
	}
	if digest != ref.Digest {
		return f.request.classify(ErrChanged)
	}
	f.verifiedVersion = versionOf(info)
	return nil
}

// NewReader returns a reader that yields only verified bytes, and fails once the file has changed.
func (f *File) NewReader(ctx context.Context) io.Reader {
	return &verifyingReader{ctx: ctx, file: f}
}

type verifyingReader struct {
	ctx    context.Context
	file   *File
	offset int64
}

func (r *verifyingReader) Read(p []byte) (int, error) {
	left := r.file.request.ref.Size - r.offset
	if left == 0 {
		return 0, io.EOF
	}
	n, err := r.file.ReadAt(p[:min(int64(len(p)), left)], r.offset)
	if err == io.EOF {
		err = r.file.request.classify(ErrChanged)
	}
	if err == nil {
		err = r.file.verify(r.ctx)
	}
	if err != nil {
		return 0, err
	}
	r.offset += int64(n)
	return n, nil
}

// Close closes the file, and deletes it if it was downloaded.
func (f *File) Close() error {
	if f.isDownload {
		_ = os.Remove(f.Name()) // The file may have moved into a workspace.
	}
	return f.File.Close()
}

// copyTo copies and verifies the content. If w is a file, the kernel copies, and shares blocks where the file system can.
func (f *File) copyTo(ctx context.Context, w io.Writer) error {
	_, err := f.Seek(0, io.SeekStart)
	for left := f.request.ref.Size; err == nil && left > 0; left -= copyChunkBytes {
		if err = context.Cause(ctx); err == nil {
			_, err = io.CopyN(w, f.File, min(left, copyChunkBytes))
		}
	}
	switch {
	case err == io.EOF:
		return f.request.classify(ErrChanged)
	case err != nil:
		return err
	}
	return f.verify(ctx)
}

// linkOver durably replaces dst with a hard link to a program's output, and reports whether it could. The output gets only
// one such link, so that no two results share an inode.
func (f *File) linkOver(dst *os.File) bool {
	if platform.DefaultACL(filepath.Dir(dst.Name())) != "" || platform.DefaultACL(filepath.Dir(f.Name())) != "" {
		return false // A link would keep the ACL of its origin, instead of inheriting that of dst.
	}
	wanted, err := dst.Stat()
	link := dst.Name() + ".link"
	if err != nil || f.request.ref.Kind != fileref.Output || os.Link(f.Name(), link) != nil {
		return false
	}
	defer os.Remove(link) // fails after the rename
	info, err := os.Lstat(link)
	if err != nil || versionOf(info) != f.request.ref.Version { // Another output with the same digest has another time.
		return false
	}
	got, want := inodeOf(info), inodeOf(wanted)
	return got.Nlink == 2 && got.Uid == want.Uid && got.Gid == want.Gid &&
		f.Chmod(wanted.Mode()) == nil && f.Sync() == nil && os.Rename(link, dst.Name()) == nil
}

func inodeOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// versionOf identifies an inode and its last modification. It omits the ctime, which a hard link changes.
func versionOf(info fs.FileInfo) string {
	return fmt.Sprintf("%x-%x-%x-%x", inodeOf(info).Dev, inodeOf(info).Ino, info.Size(), info.ModTime().UnixNano())
}

// createFile creates a file with the permissions that the umask allows, like a file that a program creates.
func createFile(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
}

// openRegular opens a file for reading. It does not open anything else, because a named pipe would block.
func openRegular(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, ErrChanged
	}
	return os.Open(path)
}

func formatDigest(sum xxh3.Uint128) string { return fmt.Sprintf("%016x%016x", sum.Hi, sum.Lo) }

// hashContent reads r to its end, and returns its digest.
func hashContent(ctx context.Context, r io.Reader) (string, error) {
	buf := buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	hasher := xxh3.New()
	for ctx.Err() == nil {
		n, err := r.Read(buf[:])
		_, _ = hasher.Write(buf[:n]) // never fails
		if err == io.EOF {
			return formatDigest(hasher.Sum128()), nil
		} else if err != nil {
			return "", err
		}
	}
	return "", context.Cause(ctx)
}
