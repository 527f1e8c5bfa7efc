package publish

// This file finds the obstacles to a Publication before it changes anything.

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Check returns an *fs.PathError if a step that is not done yet would fail. It changes nothing.
func (p Publication) Check() error {
	copiedBytes := make(map[uint64]int64) // by device
	for _, s := range p.Steps {
		if s.hasObject() {
			continue
		}
		isDue, err := s.isDue()
		if !isDue {
			if err != nil {
				return err
			}
			continue
		}
		path := cmp.Or(s.To, s.From)
		existing, err := checkName(path)
		if err == nil && s.isMove() {
			err = checkRoomToCopy(s, existing, copiedBytes)
		}
		if err != nil {
			return &fs.PathError{Op: "publish", Path: path, Err: err}
		}
	}
	return p.forObjectSteps(true, Step.checkObjectMove)
}

// checkName returns an error unless this process can create, replace or remove a file at path. existing is path, or its nearest
// ancestor that exists.
func checkName(path string) (existing string, _ error) {
	var missing []string // the elements of path below existing
	info, err := os.Stat(path)
	for existing = path; errors.Is(err, fs.ErrNotExist); info, err = os.Stat(existing) {
		missing, existing = append(missing, filepath.Base(existing)), filepath.Dir(existing)
	}
	switch {
	case err != nil:
		return "", errors.Unwrap(err)
	case existing == path && info.IsDir():
		return "", syscall.EISDIR
	case existing == path:
		return path, checkReplaceable(path, info)
	}
	for _, name := range missing {
		if _, err := os.Lstat(filepath.Join(existing, name)); errors.Is(err, syscall.ENAMETOOLONG) {
			return "", syscall.ENAMETOOLONG
		}
	}
	return existing, unix.Access(existing, unix.W_OK|unix.X_OK)
}

func checkReplaceable(path string, info fs.FileInfo) error {
	dir, err := os.Stat(filepath.Dir(path))
	if err != nil {
		return errors.Unwrap(err)
	}
	if uid := os.Geteuid(); dir.Mode()&fs.ModeSticky != 0 && uid != 0 && uid != OwnerOf(info) && uid != OwnerOf(dir) {
		return syscall.EPERM
	}
	return unix.Access(filepath.Dir(path), unix.W_OK|unix.X_OK)
}

// checkRoomToCopy checks a move to another device, and adds it to the bytes that the earlier steps copy there.
func checkRoomToCopy(s Step, existing string, copiedBytes map[uint64]int64) error {
	source, sourceErr := os.Stat(s.From)
	target, err := os.Stat(existing)
	if err = cmp.Or(sourceErr, err); err != nil || deviceOf(source) == deviceOf(target) {
		return errors.Unwrap(err)
	}
	bytes := source.Size()
	// A mounted file is overwritten in place.
	if dir, err := os.Stat(filepath.Dir(s.To)); err == nil && existing == s.To && deviceOf(dir) != deviceOf(target) {
		if err := unix.Access(s.To, unix.W_OK); err != nil {
			return err
		}
		bytes -= target.Size()
	}
	copiedBytes[deviceOf(target)] += bytes
	return checkRoom(existing, copiedBytes[deviceOf(target)])
}

// checkRoom returns ENOSPC if the file system of path is known to lack so many bytes.
func checkRoom(path string, bytes int64) error {
	var stat syscall.Statfs_t
	if syscall.Statfs(path, &stat) == nil && stat.Blocks > 0 && int64(stat.Bavail)*int64(stat.Bsize) < bytes {
		return syscall.ENOSPC
	}
	return nil
}

func deviceOf(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// OwnerOf returns the ID of the user who owns a file.
func OwnerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }
