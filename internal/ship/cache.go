package ship

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// cache is the absolute name of a cache's directory. DESIGN.md shows what it holds.
type cache string

// partSuffix ends the name of a file that has not arrived whole.
const partSuffix = ".part"

// cache finds the directory, and makes it if asked. It looks each time, since users remove caches.
func (s *Store) cache(create bool) (c cache, err error) {
	dirs := []string{s.cfg.Dir}
	if s.cfg.Dir == "" {
		dirs = []string{filepath.Join(os.TempDir(), fmt.Sprintf("weir-ship-%d", os.Geteuid()))}
		if home, err := os.UserCacheDir(); err == nil {
			dirs = []string{filepath.Join(home, "weir", "ship"), dirs[0]}
		}
	}
	for _, dir := range dirs {
		if c, err = openCache(dir, create); err == nil {
			return c, nil
		}
	}
	return "", fmt.Errorf("open the cache of shipped files: %w", err)
}

func openCache(dir string, create bool) (cache, error) {
	dir, err := filepath.Abs(dir)
	if err == nil && create {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return "", err
	}
	for _, stat := range []func(string) (os.FileInfo, error){os.Lstat, os.Stat} { // a link must be the user's too
		info, err := stat(dir)
		if err != nil {
			return "", err
		}
		if int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			return "", fmt.Errorf("%s belongs to another user", dir)
		}
	}
	c := cache(dir)
	if !create { // a directory that cannot be written is not the one in use
		return c, unix.Access(dir, unix.W_OK)
	}
	return c, cmp.Or(os.Chmod(dir, 0o700), os.MkdirAll(c.file(""), 0o700), os.MkdirAll(c.work(""), 0o700))
}

func (c cache) file(name string) string { return filepath.Join(string(c), "files", name) }
func (c cache) work(name string) string { return filepath.Join(string(c), "work", name) }

// size is that of a file in the cache; -1: it is not there.
func (c cache) size(name string) int64 {
	info, err := os.Lstat(c.file(name))
	if err != nil {
		return -1
	}
	return info.Size()
}

// verify reports whether a file is there and has its hash. It removes one that has another.
func (c cache) verify(hash string) bool {
	f, err := os.Open(c.file(hash))
	if err != nil {
		return false
	}
	defer f.Close()
	if got, _, err := hashAll(f); err != nil || got != hash {
		_ = os.Remove(f.Name()) // the next use finds it again
		return false
	}
	return true
}

// sync makes a file durable; "" is the directory of the files. Only Take needs it: any other file has a copy on another node.
func (c cache) sync(hash string) error {
	f, err := os.Open(c.file(hash))
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// manifest returns a manifest from the cache, or nil.
func (c cache) manifest(hash string) *manifest {
	if c.size(hash) > manifestBytesMax || !c.verify(hash) {
		return nil
	}
	text, _ := os.ReadFile(c.file(hash)) // parse refuses what an error leaves
	m, _ := parse(text)
	return m
}

// putManifest comes after the files. So a cache that has a manifest is worth asking for them.
func (c cache) putManifest(ctx context.Context, m *manifest, durable bool) error {
	c.verify(m.hash)
	p, err := c.await(ctx, entry{hash: m.hash, size: int64(len(m.text))})
	if p != nil {
		defer p.close()
		if err = p.reset(); err == nil {
			err = p.receive(io.MultiReader(bytes.NewReader(m.text), bytes.NewReader([]byte{yes})))
		}
	}
	if err != nil || !durable {
		return err
	}
	return errors.Join(c.sync(m.hash), c.sync(""))
}

// explain words the error of a full disk.
func (c cache) explain(err error) error {
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, full) {
			return fmt.Errorf("the shipped files do not fit on the disk of %s: %w", c, full)
		}
	}
	return err
}

// part is a file that is arriving. Its lock keeps the other Stores of the machine from asking for it too. What has arrived outlives
// the sender and this process.
type part struct {
	entry
	c    cache
	f    *os.File
	have int64
	sum  hash.Hash // of have bytes
	done bool
}

var (
	errLocked   = errors.New("another holds the lock")
	errMismatch = errors.New("the content differs from its hash")
)

// diskError is the fault of this machine, and not of the sender.
type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }

// claim returns the part of a file, nil if the file is whole, or errLocked.
func (c cache) claim(e entry) (*part, error) {
	if c.size(e.hash) == e.size {
		return nil, nil
	}
	f, err := lock(c.file(e.hash+partSuffix), os.O_CREATE|os.O_APPEND)
	if err != nil {
		return nil, err
	}
	p := &part{entry: e, c: c, f: f, sum: sha256.New()}
	if c.size(e.hash) == e.size { // the last holder has just finished
		p.close()
		return nil, nil
	}
	if p.have, err = io.Copy(p.sum, f); err != nil || p.have > e.size {
		err = p.reset()
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// await is claim that waits for the lock.
func (c cache) await(ctx context.Context, e entry) (*part, error) {
	for {
		if p, err := c.claim(e); !errors.Is(err, errLocked) {
			return p, err
		}
		if err := pause(ctx); err != nil {
			return nil, err
		}
	}
}

func (p *part) Write(b []byte) (int, error) {
	if _, err := p.f.Write(b); err != nil {
		_ = p.reset() // a full disk gets its room back
		return 0, diskError{err}
	}
	p.have += int64(len(b))
	return p.sum.Write(b)
}

// receive reads the rest of the file and the sender's last word on it. If both are right, the file gets its name.
func (p *part) receive(in io.Reader) error {
	if _, err := io.CopyN(p, in, p.size-p.have); err != nil {
		return err
	}
	var status [1]byte
	if _, err := io.ReadFull(in, status[:]); err != nil {
		return err
	}
	if status[0] != yes || hex.EncodeToString(p.sum.Sum(nil)) != p.hash {
		return errors.Join(errMismatch, p.reset())
	}
	if err := os.Rename(p.f.Name(), p.c.file(p.hash)); err != nil {
		return diskError{err}
	}
	p.done = true
	return nil
}

func (p *part) reset() error {
	p.have = 0
	p.sum.Reset()
	return p.f.Truncate(0)
}

func (p *part) close() {
	if !p.done && p.have == 0 {
		_ = os.Remove(p.f.Name()) // else it is evicted
	}
	unlock(p.f)
}

// lock opens and locks a file, or returns errLocked. The kernel unlocks it when the process dies.
func lock(name string, flag int) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, errLocked
		}
		return nil, fmt.Errorf("lock %s: %w", name, err)
	}
	held, err := f.Stat()
	if named, gone := os.Stat(name); err != nil || gone != nil || !os.SameFile(held, named) { // the last holder has moved it
		unlock(f)
		return nil, errLocked
	}
	return f, nil
}

// unlock does not rely on Close, since a child that is being started may share the descriptor.
func unlock(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
	f.Close()
}
