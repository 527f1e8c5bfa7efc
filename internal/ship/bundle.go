package ship

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"weir/internal/base/platform"
)

// Bundle is a set of local files to ship to other nodes. PackWithNames creates it, by listing and hashing the files.
// They are not copied, so the user may edit one before it is sent. A Bundle detects that by comparing file metadata, and
// by hashing the file again if necessary. Its methods may be called concurrently.
type Bundle struct {
	Hash  string // hash of the manifest, which lists names, sizes, executable bits and file hashes
	Bytes int64  // total size of the files; identical files count once
	// Warnings has a sentence for each pattern that has skipped hidden entries.
	Warnings []string

	dir      string
	manifest *manifest
	rehashMu sync.Mutex // serializes rehash calls

	mu         sync.Mutex
	localFiles map[string]localFile // by content hash
	err        error                // set once a file that is needed turns out to have changed; returned by Err
}

// localFile is a local file that provides some content, with its metadata at the time it was hashed.
type localFile struct {
	name string
	info fs.FileInfo

	substitute []byte // if not nil, the content, which is in no file
}

// Err returns nil until a node needs a file that has changed since Pack, and cannot get it from any other node. From
// then on, it returns a message for the user that names the file. That error matches ErrRejected, which means that a
// retry cannot help.
func (b *Bundle) Err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// FileHashes returns the content hashes of the files. Before an upload, they are sent to the receiving node, whose cache
// of shipped files (Store) reports which of them it already has.
func (b *Bundle) FileHashes() (hashes []string) {
	for _, e := range b.manifest.uniqueFiles {
		hashes = append(hashes, e.hash)
	}
	return hashes
}

// WriteUpload writes the bundle in the format that Store.Import reads. It omits the files in cachedHashes, which the
// receiving node already has. If a file has changed, it returns the same error as Err.
func (b *Bundle) WriteUpload(w io.Writer, cachedHashes []string) error {
	omitted := make(map[string]bool)
	for _, hash := range cachedHashes {
		omitted[hash] = true
	}
	tracker := &trackingWriter{w: w}
	out := bufio.NewWriterSize(tracker, streamBufferBytes)
	if err := b.manifest.writeTo(out); err != nil {
		return err
	}
	for _, e := range b.manifest.uniqueFiles {
		if omitted[e.hash] {
			// Each file starts with a status byte, and statusMissing means that no content follows. Flush returns any write error.
			_ = out.WriteByte(statusMissing)
			continue
		}
		isIntact := func() bool { return b.isUnchanged(e.hash) || b.rehash(e.hash) == nil }
		err := b.sendFile(out, fileRequest{Hash: e.hash, Size: e.size}, isIntact)
		if err != nil && tracker.err == nil {
			// The error did not come from w, so reading the file has failed, perhaps because it was truncated. rehash checks the
			// file, and sets the bundle's error if it has changed.
			_ = b.rehash(e.hash)
		}
		if err = cmp.Or(b.Err(), err); err != nil {
			return err
		}
	}
	return out.Flush()
}

// trackingWriter records the error of the last write to w.
type trackingWriter struct {
	w   io.Writer
	err error
}

func (t *trackingWriter) Write(p []byte) (n int, err error) {
	n, t.err = t.w.Write(p)
	return n, t.err
}

// sendFile writes one file, as part of an upload or in response to a node's request. It calls isIntact before and after
// the content, and writes the status byte statusChanged if that returns false.
func (b *Bundle) sendFile(out *bufio.Writer, req fileRequest, isIntact func() bool) error {
	src, ok := b.lookupFile(req.Hash)
	if !ok {
		return out.WriteByte(statusMissing)
	}
	if src.substitute != nil {
		return writeFileContent(out, bytes.NewReader(src.substitute), req, func() bool { return true })
	}
	if !isIntact() {
		return out.WriteByte(statusChanged)
	}
	f, err := b.openFile(src.name)
	if err != nil {
		return errors.Join(out.WriteByte(statusChanged), err)
	}
	defer f.Close()
	return writeFileContent(out, f, req, isIntact)
}

func (b *Bundle) lookupFile(hash string) (localFile, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	src, ok := b.localFiles[hash]
	return src, ok
}

// isUnchanged reports whether the file with the given hash still has the metadata that it had when it was hashed.
func (b *Bundle) isUnchanged(hash string) bool {
	src, ok := b.lookupFile(hash)
	return ok && (src.substitute != nil || b.statMatches(src))
}

// statMatches reports whether a file's inode, size, mtime and ctime are still those recorded in src.
func (b *Bundle) statMatches(src localFile) bool {
	info, err := os.Lstat(filepath.Join(b.dir, src.name))
	return err == nil && os.SameFile(info, src.info) && info.Size() == src.info.Size() && info.ModTime().Equal(src.info.ModTime()) &&
		platform.ChangeTime(info) == platform.ChangeTime(src.info)
}

// rehash hashes a file again, and marks the bundle as failed if the content differs. If the file was only touched,
// rehash records its new metadata, so that it counts as unchanged again.
func (b *Bundle) rehash(hash string) error {
	b.rehashMu.Lock()
	defer b.rehashMu.Unlock()
	src, ok := b.lookupFile(hash)
	if err := b.Err(); err != nil || !ok || src.substitute != nil {
		return err
	}
	current, got, err := b.hashFile(src.name)
	if err == nil && got != hash {
		err = fileChangedError(src.name)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err = err; err == nil {
		b.localFiles[hash] = current
	}
	return err
}

// hashFile returns the metadata and the hash of a file. It fails if the file changes while it is being read.
func (b *Bundle) hashFile(name string) (localFile, string, error) {
	f, err := b.openFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return localFile{}, "", fileChangedError(name)
	} else if err != nil {
		return localFile{}, "", unreadableError(name, err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return localFile{}, "", fileChangedError(name)
	}
	hash, size, err := hashReader(io.LimitReader(f, info.Size()+1))
	if err != nil {
		return localFile{}, "", unreadableError(name, err)
	}
	src := localFile{name: name, info: info}
	if size != info.Size() || !b.statMatches(src) {
		return localFile{}, "", fileChangedError(name)
	}
	return src, hash, nil
}

// openFile opens a file of the bundle. It neither escapes the directory nor blocks, even if the file has been
// replaced by a symlink or a named pipe.
func (b *Bundle) openFile(name string) (*os.File, error) {
	root, err := os.OpenRoot(b.dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func fileChangedError(name string) error {
	// rejectf builds an error that matches ErrRejected.
	return rejectf("cannot ship %q: it changed while it was being sent, so try again when nothing writes to it", name)
}
