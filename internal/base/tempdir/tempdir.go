// Package tempdir creates the temporary directories of a run, and removes those that killed runs have left.
//
// A process holds a flock(2) on each of its directories, which ends when it dies. A directory is abandoned if it belongs to
// this user and this host, and its lock is free. Hosts may share TMPDIR without sharing locks.
package tempdir

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"weir/internal/base/filelock"
)

const (
	// Prefix starts the names of temporary files and directories.
	Prefix = "weir-tmp-"
	// Remedy is the advice for a full disk that holds temporary files.
	Remedy = "to use another disk, run again with TMPDIR or --data-dir"
	// maxAttempts limits how often Make tries again if another process removes its directory before it is locked.
	maxAttempts = 16
)

// locks maps the path of each directory of this process to the *os.File that holds its lock.
var locks sync.Map

// ownPrefix starts the names of the directories of this user on this host.
func ownPrefix() (string, error) {
	host, err := os.Hostname()
	hostHash := fnv.New64a()
	hostHash.Write([]byte(host))
	return fmt.Sprintf("%s%d-%x-", Prefix, os.Geteuid(), hostHash.Sum64()), err
}

// Make creates a directory in os.TempDir. The caller must pass it to Remove.
func Make() (string, error) {
	prefix, err := ownPrefix()
	if err != nil {
		return "", err
	}
	RemoveAbandoned()
	for range maxAttempts {
		path, err := os.MkdirTemp("", prefix)
		if err != nil {
			return "", err
		}
		switch dir, err := lock(path); {
		case err == nil:
			locks.Store(path, dir)
			return path, nil
		case errors.Is(err, errNoLocks): // Nobody else gets the lock either.
			return path, nil
		case !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, fs.ErrNotExist):
			return "", errors.Join(err, os.Remove(path))
		}
	}
	return "", fmt.Errorf("another process keeps removing new directories in %s", os.TempDir())
}

var errNoLocks = errors.New("the file system cannot lock a directory")

// lock opens and locks a directory, and checks that the previous holder of the lock has not removed it.
func lock(path string) (*os.File, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	if err = filelock.Try(dir, "TMPDIR"); err == nil {
		_, err = os.Lstat(path)
	} else if !errors.Is(err, syscall.EWOULDBLOCK) {
		err = errNoLocks
	}
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// Remove is os.RemoveAll, and also releases the lock if path is from Make.
func Remove(path string) error {
	if dir, isLocked := locks.LoadAndDelete(path); isLocked {
		defer dir.(*os.File).Close()
	}
	return os.RemoveAll(path)
}

// RemoveAbandoned removes the directories of dead processes, the first time that it is called.
var RemoveAbandoned = sync.OnceFunc(removeAbandoned)

// removeAbandoned ignores errors, because the next run tries again.
func removeAbandoned() {
	prefix, err := ownPrefix()
	if err != nil {
		return
	}
	entries, _ := os.ReadDir(os.TempDir())
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), prefix) {
			continue
		}
		dir, err := lock(filepath.Join(os.TempDir(), entry.Name()))
		if err != nil {
			continue
		}
		if info, err := dir.Stat(); err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid() {
			_ = os.RemoveAll(dir.Name())
		}
		_ = dir.Close()
	}
}

// Contains reports whether path is os.TempDir itself, or one of weir's temporary files below it.
func Contains(path string) bool {
	return path == os.TempDir() || strings.HasPrefix(filepath.Clean(path), filepath.Join(os.TempDir(), Prefix))
}
