package ship

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/bytesize"
)

const (
	// leaseSuffix ends the name of a lease file, which contains a bundle's manifest and is locked for as long as the bundle
	// is in use.
	leaseSuffix = ".lease"
	// diskBlockBytes is the allocation unit of most file systems.
	diskBlockBytes = 4096
	// copyChunkBytes is how much of a file is copied between two checks for cancellation.
	copyChunkBytes = 64 << 20
)

// A node keeps the files that were shipped to it in a cache on disk, where they are named by their hashes. A bundleLease
// reserves space in that cache for a bundle, and pins the bundle's files, which protects them from eviction. A lease does
// not expire, but lasts until it is released.
//
// Several processes may share a cache, so a lease is a locked file that contains the manifest. Any process can read
// it to find out which files are in use. If the process that holds a lease crashes, the kernel releases the lock, and the
// next acquireLease removes the lease and its working copy.
type bundleLease struct {
	store    *Store
	cache    cacheDir
	manifest *manifest
	lockFile *os.File
	workDir  string // path of the working copy: a private copy of the files, in which a role runs
}

// acquireLease evicts files until a bundle fits into the cache, and returns a lease for it. If needsWorkingCopy is
// set, the disk must also have space for a working copy. It holds the cache-wide lock throughout, so that
// concurrent downloads together respect the size limit.
func (s *Store) acquireLease(ctx context.Context, c cacheDir, m *manifest, needsWorkingCopy bool) (*bundleLease, error) {
	bundleSizes := m.sizesByHash()
	if need := diskUsage(bundleSizes); need > s.cfg.BytesMax { // BytesMax is the size limit of the cache
		return nil, rejectf("the shipped files take %s, but the node caches at most %s: raise --ship-cache", roundUpToMiB(need), bytesize.Bytes(s.cfg.BytesMax))
	}
	cacheLock, err := c.lock(ctx)
	if err != nil {
		return nil, c.wrapDiskFull(err)
	}
	defer unlockFile(cacheLock)
	pinned, err := s.collectLeases(c)
	if err != nil {
		return nil, err
	}
	maps.Copy(pinned, bundleSizes)
	capacityLeft := s.cfg.BytesMax - diskUsage(pinned)
	if capacityLeft < 0 {
		return nil, fmt.Errorf("the shipped files of all pipelines take %s, but the node caches at most %s: raise --ship-cache, or remove a pipeline",
			roundUpToMiB(diskUsage(pinned)), bytesize.Bytes(s.cfg.BytesMax))
	}
	// The manifest counts twice, because it is stored in both the cache and the lease file.
	need := c.missingBytes(m.uniqueFiles) + 2*roundUpToBlocks(int64(len(m.encoded)))
	for _, e := range m.entries {
		if needsWorkingCopy {
			need += roundUpToBlocks(e.size)
		}
	}
	if err := c.evict(pinned, capacityLeft, need-s.diskFreeBytes(string(c))); err != nil {
		return nil, c.wrapDiskFull(err)
	}
	l := &bundleLease{store: s, cache: c, manifest: m, workDir: c.workPath(rand.Text())}
	if l.lockFile, err = tryLockFile(l.workDir+leaseSuffix, os.O_CREATE|os.O_EXCL); err != nil {
		return nil, c.wrapDiskFull(err)
	}
	if _, err := l.lockFile.Write(m.encoded); err != nil {
		l.release()
		return nil, c.wrapDiskFull(err)
	}
	l.touch()
	return l, nil
}

// lock waits for the cache-wide lock.
func (c cacheDir) lock(ctx context.Context) (*os.File, error) {
	return awaitFileLock(ctx, filepath.Join(string(c), "lock"))
}

// awaitFileLock creates a file if necessary, and waits for its exclusive lock.
func awaitFileLock(ctx context.Context, path string) (*os.File, error) {
	f, err := tryLockFile(path, os.O_CREATE)
	for errors.Is(err, errLocked) {
		if err = waitForLockRetry(ctx); err == nil {
			f, err = tryLockFile(path, os.O_CREATE)
		}
	}
	return f, err
}

// collectLeases garbage-collects the leases and working copies of dead processes. It returns the sizes of the files that
// the remaining leases pin, by hash.
func (s *Store) collectLeases(c cacheDir) (map[string]int64, error) {
	list, err := os.ReadDir(c.workPath(""))
	pinned := make(map[string]int64)
	for _, e := range list {
		name, isLease := strings.CutSuffix(e.Name(), leaseSuffix)
		switch f, err := tryLockFile(c.workPath(name+leaseSuffix), 0); { // no extra open flags, so a missing lease file is not created
		case err == nil: // nobody holds the lease
			unlockFile(f)
			s.removeWorkingCopy(c.workPath(name))
		case errors.Is(err, fs.ErrNotExist): // a working copy without a lease
			s.removeWorkingCopy(c.workPath(name))
		case isLease:
			text, _ := os.ReadFile(c.workPath(e.Name())) // fails if the lease has just been released
			if m, err := parseManifest(text); err == nil {
				maps.Copy(pinned, m.sizesByHash())
			}
		}
	}
	return pinned, err
}

// evict removes files that are not pinned, least recently used first. It stops when the remaining unpinned files
// fit into capacityLeft, and at least diskShortfall bytes have been freed. If it cannot free that many bytes, it
// removes nothing and returns ENOSPC.
func (c cacheDir) evict(pinned map[string]int64, capacityLeft, diskShortfall int64) error {
	list, err := os.ReadDir(c.filePath(""))
	if err != nil {
		return err
	}
	var unused []fs.FileInfo
	var total int64
	for _, e := range list {
		if _, ok := pinned[strings.TrimSuffix(e.Name(), partialSuffix)]; ok {
			continue
		}
		if info, err := e.Info(); err == nil {
			unused, total = append(unused, info), total+roundUpToBlocks(info.Size())
		}
	}
	if diskShortfall > total {
		return syscall.ENOSPC
	}
	slices.SortFunc(unused, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	for excess := max(total-capacityLeft, diskShortfall); excess > 0; unused = unused[1:] {
		if err := os.RemoveAll(c.filePath(unused[0].Name())); err != nil {
			return err
		}
		excess -= roundUpToBlocks(unused[0].Size())
	}
	return nil
}

// missingBytes returns how many bytes of the files have yet to be downloaded. A result of 0 means that all files are in
// place, so a file that is not counts as at least 1 byte, even if it is empty or all its bytes have arrived.
func (c cacheDir) missingBytes(files []manifestEntry) (bytes int64) {
	for _, e := range files {
		if c.fileSize(e.hash) != e.size {
			// Subtract what a partial download has received. fileSize returns -1 for a missing file.
			bytes += max(e.size-max(c.fileSize(e.hash+partialSuffix), 0), 1)
		}
	}
	return bytes
}

// createWorkingCopy copies the bundle from the cache into l.workDir. If a cached file turns out to be corrupt, it removes
// that file from the cache and continues with the others, and finally returns errHashMismatch.
func (l *bundleLease) createWorkingCopy(ctx context.Context) (corruptErr error) {
	forceRemoveAll(l.workDir)
	if err := os.Mkdir(l.workDir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(l.workDir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, e := range l.manifest.entries {
		switch e.kind {
		case kindDir:
			err = root.Mkdir(e.name, 0o700)
		case kindSymlink:
			target, _ := filepath.Rel(path.Dir(e.name), e.target) // cannot fail: both paths are relative to the bundle's root
			err = root.Symlink(target, e.name)
		default:
			err = l.copyAndVerify(ctx, root, e)
		}
		switch {
		case errors.Is(err, errHashMismatch):
			_ = os.Remove(l.cache.filePath(e.hash)) // if this fails, the next attempt detects the corruption again
			corruptErr = fmt.Errorf("read %q from the cache of shipped files in %s: %w", e.name, l.cache, err)
		case errors.Is(err, fs.ErrExist):
			return rejectf("cannot ship %q: the node's file system cannot distinguish it from another name", e.name)
		case err != nil:
			return err
		}
	}
	if corruptErr != nil {
		return corruptErr
	}
	return markReady(l.workDir)
}

// copyAndVerify copies one file into the working copy, and verifies the hash of the result. The kernel does the
// copying, and shares blocks between the two files if the file system supports that.
func (l *bundleLease) copyAndVerify(ctx context.Context, root *os.Root, e manifestEntry) error {
	src, err := os.Open(l.cache.filePath(e.hash))
	if errors.Is(err, fs.ErrNotExist) {
		return errHashMismatch // a missing file is treated like a corrupt one
	} else if err != nil {
		return err
	}
	defer src.Close()
	mode := fs.FileMode(0o600)
	if e.kind == kindExecutable {
		mode = 0o700
	}
	dst, err := root.OpenFile(e.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	for err == nil {
		if err = context.Cause(ctx); err == nil {
			_, err = io.CopyN(dst, src, copyChunkBytes)
		}
	}
	if err == io.EOF {
		err = nil
	}
	// Another goroutine may have forked a child process while dst was open. That child shares the writable descriptor until
	// it execs, and meanwhile the file cannot be executed (ETXTBSY). To wait that out, lock the file through this descriptor.
	// The shared lock below then blocks until the last duplicate of the descriptor is closed.
	_ = syscall.Flock(int(dst.Fd()), syscall.LOCK_EX)
	if err := errors.Join(err, dst.Close()); err != nil {
		return err
	}
	written, err := root.Open(e.name)
	if err != nil {
		return err
	}
	defer unlockFile(written)
	_ = syscall.Flock(int(written.Fd()), syscall.LOCK_SH)
	hash, _, err := hashReader(written)
	if err == nil && hash != e.hash {
		return errHashMismatch
	}
	return err
}

// touch updates the mtime of the bundle's files, which determines the eviction order.
func (l *bundleLease) touch() {
	now := time.Now()
	for hash := range l.manifest.sizesByHash() {
		_ = os.Chtimes(l.cache.filePath(hash), now, now) // the file may not have been downloaded yet
	}
}

// release removes the working copy and the lease file. The cached files remain, but may be evicted.
func (l *bundleLease) release() {
	l.touch()
	l.store.removeWorkingCopy(l.workDir)
	unlockFile(l.lockFile)
}

// forceRemoveAll is like os.RemoveAll, but also removes directories that a program has made read-only. It ignores
// errors, because the next collectLeases retries whatever remains.
func forceRemoveAll(name string) {
	if os.RemoveAll(name) == nil {
		return
	}
	_ = filepath.WalkDir(name, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			_ = os.Chmod(name, 0o700)
		}
		return nil
	})
	_ = os.RemoveAll(name)
}

// diskFreeBytes returns the free space on the file system of dir, or math.MaxInt64 if the file system does not
// report it.
func diskFreeBytes(dir string) int64 {
	var st syscall.Statfs_t
	if syscall.Statfs(dir, &st) != nil || st.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(min(float64(st.Bavail)*float64(st.Bsize), math.MaxInt64/2))
}

func roundUpToBlocks(bytes int64) int64 {
	return (bytes + diskBlockBytes - 1) / diskBlockBytes * diskBlockBytes
}

// diskUsage returns the disk space that files of the given sizes occupy.
func diskUsage(sizes map[string]int64) (bytes int64) {
	for _, n := range sizes {
		bytes += roundUpToBlocks(n)
	}
	return bytes
}

// roundUpToMiB rounds a size above 1 MiB up to a multiple of 1 MiB, for error messages.
func roundUpToMiB(bytes int64) bytesize.Bytes {
	if bytes > 1<<20 {
		bytes = (bytes + 1<<20 - 1) >> 20 << 20
	}
	return bytesize.Bytes(bytes)
}
