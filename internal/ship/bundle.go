package ship

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"weir/internal/base/platform"
)

// Bundle is a set of files as Pack saw them. They stay where they are. Its methods may be called concurrently.
type Bundle struct {
	Hash  string // of the manifest, which has the names, sizes, executable bits and hashes
	Bytes int64  // of the files; equal ones count once

	dir      string
	manifest *manifest
	checking sync.Mutex // lets one check read at a time

	mu      sync.Mutex
	origins map[string]origin // by hash
	err     error
}

// origin is the file that has a content, and how it looked when it was hashed.
type origin struct {
	name string
	info fs.FileInfo
}

// Err is nil until a node needs a file that has changed since Pack, and has found it on no other node. Then it names the file in one
// sentence, and matches ErrRejected.
func (b *Bundle) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// FileHashes returns the hashes of the files, for Store.CachedHashes.
func (b *Bundle) FileHashes() (hashes []string) {
	for _, e := range b.manifest.files {
		hashes = append(hashes, e.hash)
	}
	return hashes
}

// WriteWithout writes the bundle for Store.Import, without the files that Store.CachedHashes has named. If a file has changed, the error is that of Err.
func (b *Bundle) WriteWithout(w io.Writer, hashes []string) (int64, error) {
	omitted := make(map[string]bool)
	for _, hash := range hashes {
		omitted[hash] = true
	}
	counted := &counter{w: w}
	out := bufio.NewWriterSize(counted, bufferBytes)
	if err := b.manifest.writeTo(out); err != nil {
		return counted.n, err
	}
	for _, e := range b.manifest.files {
		if omitted[e.hash] {
			_ = out.WriteByte(no) // Flush returns the error
			continue
		}
		sound := func() bool { return b.unchanged(e.hash) || b.check(e.hash) == nil }
		err := b.send(out, want{Hash: e.hash, Size: e.size}, sound)
		if err != nil && counted.err == nil {
			_ = b.check(e.hash) // the file has become shorter
		}
		if failed := b.Err(); failed != nil {
			return counted.n, failed
		} else if err != nil {
			return counted.n, err
		}
	}
	err := out.Flush()
	return counted.n, err
}

type counter struct {
	w   io.Writer
	n   int64
	err error
}

func (c *counter) Write(p []byte) (n int, err error) {
	n, c.err = c.w.Write(p)
	c.n += int64(n)
	return n, c.err
}

// send writes a file of the bundle. It asks sound before and after.
func (b *Bundle) send(out *bufio.Writer, w want, sound func() bool) error {
	o, ok := b.origin(w.Hash)
	if !ok {
		return out.WriteByte(no)
	}
	if !sound() {
		return out.WriteByte(changed)
	}
	f, err := b.open(o.name)
	if err != nil {
		return errors.Join(out.WriteByte(changed), err)
	}
	defer f.Close()
	return sendFile(out, f, w, sound)
}

func (b *Bundle) origin(hash string) (origin, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o, ok := b.origins[hash]
	return o, ok
}

// unchanged reports whether a file looks as it did when it was hashed.
func (b *Bundle) unchanged(hash string) bool {
	o, ok := b.origin(hash)
	return ok && b.looksAs(o)
}

func (b *Bundle) looksAs(o origin) bool {
	now, err := os.Lstat(filepath.Join(b.dir, o.name))
	return err == nil && os.SameFile(now, o.info) && now.Size() == o.info.Size() && now.ModTime().Equal(o.info.ModTime()) &&
		platform.ChangeTime(now) == platform.ChangeTime(o.info)
}

// check hashes a file again, and fails the bundle if the content is another. A file that was only touched is good again.
func (b *Bundle) check(hash string) error {
	b.checking.Lock()
	defer b.checking.Unlock()
	o, ok := b.origin(hash)
	if err := b.Err(); err != nil || !ok {
		return err
	}
	now, got, err := b.read(o.name)
	if err == nil && got != hash {
		err = hasChanged(o.name)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err = err; err == nil {
		b.origins[hash] = now
	}
	return err
}

// read hashes a file.
func (b *Bundle) read(name string) (origin, string, error) {
	f, err := b.open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return origin{}, "", hasChanged(name)
	} else if err != nil {
		return origin{}, "", unreadable(name, err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return origin{}, "", hasChanged(name)
	}
	hash, size, err := hashAll(io.LimitReader(f, info.Size()+1))
	if err != nil {
		return origin{}, "", unreadable(name, err)
	}
	o := origin{name, info}
	if size != info.Size() || !b.looksAs(o) {
		return origin{}, "", hasChanged(name)
	}
	return o, hash, nil
}

// open neither leaves the directory nor blocks, also if a link or a pipe has taken the place of the file.
func (b *Bundle) open(name string) (*os.File, error) {
	root, err := os.OpenRoot(b.dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func hasChanged(name string) error {
	return refuse("cannot ship %q: it changed while it was being sent, so try again when nothing writes to it", name)
}
