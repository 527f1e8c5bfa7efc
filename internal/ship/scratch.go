package ship

import (
	"context"
	"crypto/rand"
	"os"
)

// Scratch is a directory for temporary files, which do not count towards the size limit of the cache. Like a working copy,
// it has a lease, so that another process deletes it after a crash.
type Scratch struct {
	Dir      string
	lockFile *os.File
}

// NewScratch creates an empty scratch directory, and deletes those of dead processes.
func (s *Store) NewScratch(ctx context.Context) (*Scratch, error) {
	c, err := s.findAndOpenCache(true)
	if err != nil {
		return nil, err
	}
	cacheLock, err := c.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlockFile(cacheLock)
	if _, err := s.collectLeases(c); err != nil {
		return nil, err
	}
	scratch := &Scratch{Dir: c.workPath(rand.Text())}
	if scratch.lockFile, err = tryLockFile(scratch.Dir+leaseSuffix, os.O_CREATE|os.O_EXCL); err != nil {
		return nil, err
	}
	if err := os.Mkdir(scratch.Dir, 0o700); err != nil {
		scratch.Release()
		return nil, err
	}
	return scratch, nil
}

// Remove deletes a file or directory within the scratch directory, even if a program has made it read-only.
func (*Scratch) Remove(path string) { forceRemoveAll(path) }

// FreeBytes returns the free space on the directory's disk.
func (s *Scratch) FreeBytes() int64 { return diskFreeBytes(s.Dir) }

// Release deletes the directory.
func (s *Scratch) Release() {
	forceRemoveAll(s.Dir)
	forceRemoveAll(s.lockFile.Name())
	unlockFile(s.lockFile)
}

// RemoveAbandoned deletes the scratch directories and working copies of dead processes. Errors are ignored, because
// each new lease tries again.
func (s *Store) RemoveAbandoned(ctx context.Context) {
	c, err := s.findAndOpenCache(false)
	if err != nil {
		return
	}
	if cacheLock, err := c.lock(ctx); err == nil {
		defer unlockFile(cacheLock)
		_, _ = s.collectLeases(c)
	}
}
