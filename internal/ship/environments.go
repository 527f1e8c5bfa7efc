package ship

// The cache also holds the environments of projects. A virtualenv contains its own path, so it cannot be built elsewhere and
// then renamed into place:
//
//  1. A builder locks environments/KEY.lock, and removes the incomplete directories of that key.
//  2. It builds in a new directory environments/KEY.RANDOM.
//  3. It syncs the files, and writes the marker. Only now does the environment count.
//
// No name is used twice, so a process that a killed build has left behind cannot write into a later build. Each user of an
// environment holds a shared lock on its marker, which protects it from eviction.

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/platform"
)

const (
	environmentsDirName = "environments"
	// completionMarker is the file that makes an environment count. It holds the environment's size in bytes, and its mtime
	// is the time of the last use.
	completionMarker = "complete"
	// randomNameLength keeps the path short, since it appears in the first line of each script.
	randomNameLength = 10
)

// An EnvironmentRequest names an environment, and says how to build it.
type EnvironmentRequest struct {
	Key      string                 // hex digits
	IsUsable func(dir string) bool  // reports whether a complete environment still works
	OnMiss   func()                 // is called before a build, or before the wait for that of another process
	Build    func(dir string) error // fills an empty directory
}

// AcquireEnvironment returns the directory of an environment, and builds it if necessary. It is protected from eviction until
// release is called or the process exits.
func (s *Store) AcquireEnvironment(ctx context.Context, req EnvironmentRequest) (dir string, release func(), err error) {
	c, err := s.findAndOpenCache(true)
	if err != nil {
		return "", nil, err
	}
	marker := c.leaseEnvironment(req)
	if marker == nil {
		req.OnMiss()
		if marker, err = s.buildEnvironment(ctx, c, req); err != nil {
			return "", nil, c.wrapDiskFull(err)
		}
	}
	return filepath.Dir(marker.Name()), sync.OnceFunc(func() { unlockFile(marker) }), nil
}

// IsEnvironmentDir reports whether a path has the form of a result of AcquireEnvironment.
func IsEnvironmentDir(path string) bool {
	return filepath.Base(filepath.Dir(path)) == environmentsDirName
}

func (c cacheDir) environmentPath(name string) string {
	return filepath.Join(string(c), environmentsDirName, name)
}

// environmentDirs returns the paths of all environments, complete or not.
func (c cacheDir) environmentDirs() (dirs []string) {
	entries, _ := os.ReadDir(c.environmentPath("")) // The directory is missing before the first build.
	for _, entry := range entries {
		if entry.IsDir() {
			dirs = append(dirs, c.environmentPath(entry.Name()))
		}
	}
	return dirs
}

func keyOfEnvironment(dir string) string {
	key, _, _ := strings.Cut(filepath.Base(dir), ".")
	return key
}

// leaseEnvironment returns the locked marker of a usable environment, or nil.
func (c cacheDir) leaseEnvironment(req EnvironmentRequest) *os.File {
	for _, dir := range c.environmentDirs() {
		if keyOfEnvironment(dir) != req.Key {
			continue
		}
		marker, err := os.Open(filepath.Join(dir, completionMarker))
		if err != nil {
			continue
		}
		// An eviction removes the marker under an exclusive lock. Chtimes fails if that has happened since the Open.
		isLocked := syscall.Flock(int(marker.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil
		if isLocked && req.IsUsable(dir) && os.Chtimes(marker.Name(), time.Now(), time.Now()) == nil {
			return marker
		}
		unlockFile(marker)
	}
	return nil
}

// buildEnvironment waits for the key's lock, and builds unless another process has done so. It returns the locked marker.
func (s *Store) buildEnvironment(ctx context.Context, c cacheDir, req EnvironmentRequest) (*os.File, error) {
	if err := os.MkdirAll(c.environmentPath(""), 0o700); err != nil {
		return nil, err
	}
	keyLock, err := awaitFileLock(ctx, c.environmentPath(req.Key+".lock"))
	if err != nil {
		return nil, err
	}
	defer removeAndUnlock(keyLock)
	if marker := c.leaseEnvironment(req); marker != nil {
		return marker, nil
	}
	c.evictEnvironments(req.Key, s.cfg.BytesMax)
	dir := c.environmentPath(req.Key + "." + strings.ToLower(rand.Text()[:randomNameLength]))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if err = req.Build(dir); err == nil {
		err = markComplete(dir)
	}
	if err != nil {
		forceRemoveAll(dir)
		return nil, err
	}
	marker := c.leaseEnvironment(req)
	if marker == nil {
		return nil, errors.New("the build has succeeded, but its interpreter is missing")
	}
	c.evictEnvironments(req.Key, s.cfg.BytesMax)
	return marker, nil
}

// removeAndUnlock releases a lock file that nobody needs to find again. tryLockFile notices the removal.
func removeAndUnlock(f *os.File) {
	_ = os.Remove(f.Name()) // An empty file that remains does no harm.
	unlockFile(f)
}

func markComplete(dir string) error {
	var bytes int64
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error { // The size is only an estimate.
		if err != nil {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			bytes += roundUpToBlocks(info.Size())
		}
		return nil
	})
	if err := platform.SyncFileSystem(dir); errors.Is(err, errors.ErrUnsupported) {
		syscall.Sync()
	} else if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, completionMarker), []byte(strconv.FormatInt(bytes, 10)))
}

// evictEnvironments removes what killed builds have left. It then removes unused environments, least recently used first, until
// all fit into maxBytes. The caller holds the lock of lockedKey.
func (c cacheDir) evictEnvironments(lockedKey string, maxBytes int64) {
	type environment struct {
		dir    string
		usedAt time.Time
		bytes  int64
	}
	var complete []environment
	var total int64
	for _, dir := range c.environmentDirs() {
		info, err := os.Stat(filepath.Join(dir, completionMarker))
		if err != nil {
			c.removeEnvironment(dir, lockedKey, false)
			continue
		}
		text, _ := os.ReadFile(filepath.Join(dir, completionMarker))
		bytes, _ := strconv.ParseInt(string(text), 10, 64) // An unknown size counts as 0.
		complete, total = append(complete, environment{dir, info.ModTime(), bytes}), total+bytes
	}
	slices.SortFunc(complete, func(a, b environment) int { return a.usedAt.Compare(b.usedAt) })
	for _, e := range complete {
		if total > maxBytes && c.removeEnvironment(e.dir, lockedKey, true) {
			total -= e.bytes
		}
	}
}

// removeEnvironment removes a directory unless it is being built or used, and reports whether it has. It retains a complete one
// unless evenIfComplete is set.
func (c cacheDir) removeEnvironment(dir, lockedKey string, evenIfComplete bool) bool {
	if key := keyOfEnvironment(dir); key != lockedKey {
		keyLock, err := tryLockFile(c.environmentPath(key+".lock"), os.O_CREATE)
		if err != nil {
			return false
		}
		defer removeAndUnlock(keyLock)
	}
	switch marker, err := tryLockFile(filepath.Join(dir, completionMarker), 0); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return false
	case !evenIfComplete:
		unlockFile(marker)
		return false
	default:
		removeAndUnlock(marker)
	}
	forceRemoveAll(dir)
	return true
}
