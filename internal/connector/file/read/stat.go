package read

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/internal/connector/file/logrotate"
)

// Stat describes the file at path, following symbolic links. Its ctime is the later of those of the file and of the
// link, so it changes when either is created, written, renamed or moved into place. If a link dangles, the link's ctime
// is returned along with the error.
func Stat(path string) (File, os.FileInfo, error) {
	f := File{path: path, name: path, Fingerprint: Fingerprint{pathHash: hashPath(path)}}
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		f.ctime = platform.ChangeTime(info)
		info, err = os.Stat(path)
	}
	if err != nil {
		return f, nil, err
	}
	f.ctime, f.isRegular = max(f.ctime, platform.ChangeTime(info)), info.Mode().IsRegular()
	f.isEmpty = f.isRegular && info.Size() == 0
	f.inode, f.size = inodeOf(info), info.Size()
	// In the read history, a statHash of 0 marks a partly read file. Set the lowest bit so that a real hash is never 0.
	f.statHash = crc32.ChecksumIEEE(fmt.Append(nil, f.inode, info.Size(), info.ModTime().UnixNano())) | 1
	return f, info, nil
}

func rotationIdentityOf(f File) rotationIdentity {
	return rotationIdentity{inodeHash: fileID{f.inode, platform.BirthTime(f.path)}.hash(), logPathHash: hashLogPath(f.path)}
}

// hashLogPath returns the value for rotationIdentity.logPathHash.
func hashLogPath(path string) uint32 {
	if log := logrotate.OriginalPath(path); log != "" {
		return uint32(hashPath(log))
	}
	return 0
}

func IdentityOf(f File) uint64 {
	return Entry{Fingerprint: f.Fingerprint, rotationIdentity: rotationIdentityOf(f)}.fileIdentity()
}

func inodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// IDAt returns the identity of a file. Inodes are reused, so it includes the file's birth (creation) time. If the file
// system does not record that, the device number takes its place, negated so that it cannot be mistaken for a time.
func IDAt(path string, info os.FileInfo) fileID {
	return fileID{inodeOf(info), cmp.Or(platform.BirthTime(path), -int64(info.Sys().(*syscall.Stat_t).Dev))}
}

// statRegular is os.Stat, but also returns an error, along with the info, if path is not a regular file.
func statRegular(path string) (os.FileInfo, error) {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file: only those can be followed", path)
	}
	return info, err
}

// pathNamesFile reports whether path currently leads to file.
func pathNamesFile(path string, file os.FileInfo) bool {
	atPath, err := os.Stat(path)
	return err == nil && os.SameFile(atPath, file)
}

// unwrapPathError strips the operation and path from err, for messages that already name the file.
func unwrapPathError(err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return e.Err
	}
	return err
}

// checkReadable returns why a listed file cannot be opened, or nil if it can. info and err are the results of a stat of
// its path.
func checkReadable(f File, info os.FileInfo, err error) error {
	switch {
	// If the file does not exist but f has a change time, that time is the one of a symbolic link at its path.
	case errors.Is(err, fs.ErrNotExist) && f.ctime != 0:
		return errors.New("it is a link to a file that does not exist")
	case err != nil:
		return unwrapPathError(err)
	case info.IsDir():
		return errors.New("it is a directory: add /* to read its files")
	case info.Mode()&fs.ModeSocket != 0:
		return errors.New("it is a socket")
	case !f.isRegular || unix.Access(f.path, unix.R_OK) == nil:
		return nil
	}
	file, err := os.Open(f.path) // access(2) ignores capabilities, so try for real.
	if err != nil {
		return unwrapPathError(err)
	}
	return file.Close()
}
