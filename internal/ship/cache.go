package ship

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/filelock"
)

// cacheDir is the absolute path of a node's cache of shipped files. The cache has five subdirectories:
//
//   - files/ holds verified files and manifests, each named by the hash of its content. They may be deleted when the cache
//     is full.
//   - work/ holds private copies of bundles, in which roles run. It also has a lease file for each bundle that is in use,
//     which keeps that bundle's files from being deleted.
//   - ready/ has a marker for each of those copies that is complete.
//   - kept/ holds the files that programs have written into those copies. Only the user deletes them.
//   - environments/ holds the installed packages of projects.
//
// Several processes may share a cache, so all of its state is in file names and flock(2) locks. DESIGN.md has the details.
type cacheDir string

// DirSetting tells users, in an error, what decides where a node has its cache and its scratch files.
const DirSetting = "the node's --data-dir (without one, XDG_CACHE_HOME)"

// partialSuffix is appended to the name of a file whose download is incomplete.
const partialSuffix = ".part"

// hostName stays the same for the life of the process, even if a laptop is renamed by another network.
var hostName = sync.OnceValues(os.Hostname)

// findAndOpenCache returns the configured cache directory, and creates it if create is set. By default the cache is under
// the user's cache directory or, if that cannot be used, under the temporary directory. The result is not memoized,
// because users may delete a cache at any time.
func (s *Store) findAndOpenCache(create bool) (c cacheDir, err error) {
	dirs := []string{s.cfg.Dir}
	if s.cfg.Dir == "" {
		// Hosts may share these directories without sharing locks, and would then delete each other's files as abandoned.
		host, err := hostName()
		if err != nil {
			return "", fmt.Errorf("name the cache of shipped files: %w", err)
		}
		host = url.PathEscape(host)
		dirs = []string{filepath.Join(os.TempDir(), fmt.Sprintf("weir-ship-%d-%s", os.Geteuid(), host))}
		if home, err := os.UserCacheDir(); err == nil {
			dirs = []string{filepath.Join(home, "weir", "hosts", host, "ship"), dirs[0]}
		}
	}
	for _, dir := range dirs {
		if c, err = openCache(dir, create); err == nil {
			return c, nil
		}
	}
	return "", fmt.Errorf("open the cache of shipped files: %w", err)
}

// openCache checks that dir belongs to the current user. It creates the directory and its subdirectories if create
// is set.
func openCache(dir string, create bool) (cacheDir, error) {
	dir, err := filepath.Abs(dir)
	if err == nil && create {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return "", err
	}
	for _, stat := range []func(string) (os.FileInfo, error){os.Lstat, os.Stat} { // a symlink must belong to the user too
		info, err := stat(dir)
		if err != nil {
			return "", err
		}
		if int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			return "", fmt.Errorf("%s belongs to another user", dir)
		}
	}
	c := cacheDir(dir)
	// Reject an unwritable directory even when only reading. Downloads skip such a directory for the next candidate, so that
	// is where the files are.
	if !create {
		return c, unix.Access(dir, unix.W_OK)
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return c, err
	}
	if err := os.MkdirAll(c.filePath(""), 0o700); err != nil {
		return c, err
	}
	return c, os.MkdirAll(c.workPath(""), 0o700)
}

func (c cacheDir) filePath(name string) string { return filepath.Join(string(c), "files", name) }
func (c cacheDir) workPath(name string) string { return filepath.Join(string(c), "work", name) }

// fileSize returns the size of a cached file, or -1 if it does not exist.
func (c cacheDir) fileSize(name string) int64 {
	info, err := os.Lstat(c.filePath(name))
	if err != nil {
		return -1
	}
	return info.Size()
}

// verifyOrRemove reports whether a file is cached and its content matches its hash. It removes a corrupt file.
func (c cacheDir) verifyOrRemove(hash string) bool {
	f, err := os.Open(c.filePath(hash))
	if err != nil {
		return false
	}
	defer f.Close()
	if got, _, err := hashReader(f); err != nil || got != hash {
		_ = os.Remove(f.Name()) // if this fails, the next use detects the corruption again
		return false
	}
	return true
}

// syncFile makes the cached file with the given hash durable. If hash is empty, it syncs the directory files/ instead.
// Only files that a client has uploaded to this node need this, because every other cached file was downloaded from
// another node, which still has a copy.
func (c cacheDir) syncFile(hash string) error {
	f, err := os.Open(c.filePath(hash))
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// loadManifest returns a verified manifest from the cache, or nil.
func (c cacheDir) loadManifest(hash string) *manifest {
	if c.fileSize(hash) > maxManifestBytes || !c.verifyOrRemove(hash) {
		return nil
	}
	text, _ := os.ReadFile(c.filePath(hash)) // after a read error, parsing fails too
	m, _ := parseManifest(text)
	return m
}

// storeManifest writes a manifest to the cache, and syncs it if durable is set. It must be called after the files that
// the manifest lists have been stored, because peers take the presence of a manifest to mean that the cache has the bundle.
func (c cacheDir) storeManifest(ctx context.Context, m *manifest, durable bool) error {
	c.verifyOrRemove(m.hash) // lockPartial checks only the size, and would take a corrupt copy for a complete one
	p, err := c.lockPartial(ctx, manifestEntry{hash: m.hash, size: int64(len(m.encoded))})
	if p != nil {
		defer p.close()
		if err = p.reset(); err == nil {
			// Reuse the code for downloads. It expects the content to be followed by one byte, with which a sender confirms that the
			// file was intact.
			err = p.receive(io.MultiReader(bytes.NewReader(m.encoded), bytes.NewReader([]byte{statusOK})))
		}
	}
	if err != nil || !durable {
		return err
	}
	return errors.Join(c.syncFile(m.hash), c.syncFile(""))
}

// wrapDiskFull replaces a disk-full or quota error with one that names the cache directory. It returns other errors
// unchanged.
func (c cacheDir) wrapDiskFull(err error) error {
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, full) {
			return fmt.Errorf("the shipped files do not fit on the disk of %s: %w", c, full)
		}
	}
	return err
}

// partialFile is a download in progress. Its file lock stops other nodes that share the cache from downloading the same
// file. The received bytes stay on disk if the sender or this process dies, so that the download can resume.
type partialFile struct {
	manifestEntry
	cache    cacheDir
	f        *os.File
	received int64     // bytes so far
	hasher   hash.Hash // has consumed the received bytes
	complete bool      // verified, and renamed to its final name
}

var (
	errLocked       = errors.New("another process holds the lock")
	errHashMismatch = errors.New("the content differs from its hash")
)

// diskError marks a failure of the local machine, as opposed to one of the sender. Trying another peer would not
// help.
type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }

// tryLockPartial opens and locks the partial file for e, and hashes any bytes that an earlier attempt received. It
// returns nil if the file is already complete, and errLocked if another download holds the lock.
func (c cacheDir) tryLockPartial(e manifestEntry) (*partialFile, error) {
	if c.fileSize(e.hash) == e.size {
		return nil, nil
	}
	f, err := tryLockFile(c.filePath(e.hash+partialSuffix), os.O_CREATE|os.O_APPEND)
	if err != nil {
		return nil, err
	}
	p := &partialFile{manifestEntry: e, cache: c, f: f, hasher: sha256.New()}
	if c.fileSize(e.hash) == e.size { // the previous lock holder has just finished
		p.close()
		return nil, nil
	}
	if p.received, err = io.Copy(p.hasher, f); err != nil || p.received > e.size {
		err = p.reset()
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// lockPartial is like tryLockPartial, but waits for the lock.
func (c cacheDir) lockPartial(ctx context.Context, e manifestEntry) (*partialFile, error) {
	for {
		if p, err := c.tryLockPartial(e); !errors.Is(err, errLocked) {
			return p, err
		}
		if err := waitForLockRetry(ctx); err != nil {
			return nil, err
		}
	}
}

func (p *partialFile) Write(b []byte) (int, error) {
	if _, err := p.f.Write(b); err != nil {
		_ = p.reset() // free the space, in case the disk is full
		return 0, diskError{err}
	}
	p.received += int64(len(b))
	return p.hasher.Write(b)
}

// receive reads the rest of the file, followed by the sender's final status byte. If the status and the hash are
// both correct, it renames the file to its final name.
func (p *partialFile) receive(in io.Reader) error {
	if _, err := io.CopyN(p, in, p.size-p.received); err != nil {
		return err
	}
	var status [1]byte
	if _, err := io.ReadFull(in, status[:]); err != nil {
		return err
	}
	if status[0] != statusOK || hex.EncodeToString(p.hasher.Sum(nil)) != p.hash {
		return errors.Join(errHashMismatch, p.reset())
	}
	if err := os.Rename(p.f.Name(), p.cache.filePath(p.hash)); err != nil {
		return diskError{err}
	}
	p.complete = true
	return nil
}

// reset discards the received bytes.
func (p *partialFile) reset() error {
	p.received = 0
	p.hasher.Reset()
	return p.f.Truncate(0)
}

// close releases the lock, and removes the partial file if it is empty.
func (p *partialFile) close() {
	if !p.complete && p.received == 0 {
		_ = os.Remove(p.f.Name()) // if this fails, the file is evicted later
	}
	unlockFile(p.f)
}

// tryLockFile opens a file and locks it exclusively, or returns errLocked. The kernel releases the lock if the
// process dies.
func tryLockFile(name string, flag int) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	if err := filelock.Try(f, DirSetting); err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, errLocked
		}
		return nil, fmt.Errorf("lock %s: %w", name, err)
	}
	lockedInfo, err := f.Stat()
	// The previous lock holder may have renamed or removed the file between our open and our lock.
	if pathInfo, statErr := os.Stat(name); err != nil || statErr != nil || !os.SameFile(lockedInfo, pathInfo) {
		unlockFile(f)
		return nil, errLocked
	}
	return f, nil
}

// unlockFile unlocks and closes f. Closing alone is not enough, because a child process between fork and exec may
// share the descriptor.
func unlockFile(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
	f.Close()
}
