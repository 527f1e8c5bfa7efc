package largefile

// A program with `input: path` gets a private, writable copy of its input, whatever the size and wherever the original is.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"weir/internal/record/fileref"
)

// ownerReadWrite are the permission bits that every copy has.
const ownerReadWrite = 0o600

// InputCopy is the file that a program gets as $WEIR_INPUT. It is alone in its directory.
type InputCopy struct {
	Path string

	placed fs.FileInfo // the state in which the program got the file
	body   []byte      // the content, if it fits into a record
	digest string      // otherwise, its digest
}

// inputDir is apart from the outputs, so that the input can have any name.
func (w *Workspace) inputDir() string { return filepath.Join(w.dir, "in") }

// CopyInput creates a copy of f, or of body if f is nil, which replaces any earlier one. Afterwards f can only be closed.
// Zero attributes leave the copy with those of a new file.
func (w *Workspace) CopyInput(ctx context.Context, name string, f *File, body []byte, attributes fileref.Attributes) (*InputCopy, error) {
	c := &InputCopy{Path: filepath.Join(w.inputDir(), name), body: body}
	w.scratch.Remove(w.inputDir())
	err := os.Mkdir(w.inputDir(), 0o700)
	switch {
	case err != nil:
	case f == nil:
		err = os.WriteFile(c.Path, body, 0o666)
	case f.isDownload:
		c.digest, err = f.request.receivedDigest, os.Rename(f.Name(), c.Path)
	default:
		c.digest, err = f.request.ref.Digest, w.copyLocalFile(ctx, f, c.Path)
	}
	if err == nil && attributes.Perm != 0 {
		err = os.Chmod(c.Path, attributes.Perm|ownerReadWrite)
	}
	if err == nil {
		err = os.Chtimes(c.Path, time.Time{}, attributes.ModTime)
	}
	if err == nil {
		c.placed, err = os.Lstat(c.Path)
	}
	return c, w.scope.scratchError(err)
}

func (w *Workspace) copyLocalFile(ctx context.Context, f *File, path string) error {
	if size := f.request.ref.Size; w.scratch.FreeBytes() < size { // Filling the disk would also fail the work in progress.
		return fmt.Errorf("copy the %d bytes of %s to %s: %w", size, f.request.name, w.scratch.Dir, syscall.ENOSPC)
	}
	dst, err := createFile(path)
	if err != nil {
		return err
	}
	copyErr := f.copyTo(ctx, dst)
	closeErr := dst.Close()
	return cmp.Or(copyErr, closeErr)
}

// FindWork describes what a program has left in the directory of the copy, such as `changed $WEIR_INPUT`. It returns "" if
// there is nothing but the unchanged copy, or nothing at all. FindWork may read the entire file, because some tools restore
// its time.
func (c *InputCopy) FindWork(ctx context.Context) (string, error) {
	dir, name := filepath.Split(c.Path)
	entries, err := os.ReadDir(dir)
	if len(entries) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	for _, e := range entries {
		if e.Name() != name {
			return fmt.Sprintf("written %q beside $WEIR_INPUT", e.Name()), nil
		}
	}
	if unchanged, err := c.isUnchanged(ctx); unchanged || err != nil {
		return "", err
	}
	return "changed $WEIR_INPUT", nil
}

func (c *InputCopy) isUnchanged(ctx context.Context) (bool, error) {
	info, err := os.Lstat(c.Path)
	if err != nil || info.Mode() != c.placed.Mode() || info.Size() != c.placed.Size() || !info.ModTime().Equal(c.placed.ModTime()) {
		return false, err
	}
	if c.digest == "" {
		content, err := os.ReadFile(c.Path)
		return bytes.Equal(content, c.body), err
	}
	f, err := os.Open(c.Path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	digest, err := hashContent(ctx, f)
	return digest == c.digest, err
}
