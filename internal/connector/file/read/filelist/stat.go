package filelist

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
	"weir/internal/connector/file/read/filepos"
)

// Stat describes the file at path, following symbolic links. Its ctime is the later of those of the file and of the
// link, so it changes when either is created, written, renamed or moved into place. If a link dangles, the link's ctime
// is returned along with the error.
func Stat(path string) (File, os.FileInfo, error) {
	f := File{Path: path, Name: path, Fingerprint: filepos.Fingerprint{PathHash: filepos.HashPath(path)}}
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		f.Ctime = platform.ChangeTime(info)
		info, err = os.Stat(path)
	}
	if err != nil {
		return f, nil, err
	}
	f.Ctime, f.IsRegular = max(f.Ctime, platform.ChangeTime(info)), info.Mode().IsRegular()
	f.IsEmpty = f.IsRegular && info.Size() == 0
	f.Inode, f.Size = InodeOf(info), info.Size()
	// In the read history, a statHash of 0 marks a partly read file. Set the lowest bit so that a real hash is never 0.
	f.StatHash = crc32.ChecksumIEEE(fmt.Append(nil, f.Inode, info.Size(), info.ModTime().UnixNano())) | 1
	return f, info, nil
}

// RotationIdentityOf returns the properties of a local file that survive a log rotation. It takes a system call.
func RotationIdentityOf(f File) filepos.RotationIdentity {
	return filepos.RotationIdentity{InodeHash: filepos.FileID{Inode: f.Inode, BirthTime: platform.BirthTime(f.Path)}.Hash(), LogPathHash: HashLogPath(f.Path)}
}

// HashLogPath returns the value for RotationIdentity.LogPathHash.
func HashLogPath(path string) uint32 {
	if log := logrotate.OriginalPath(path); log != "" {
		return uint32(filepos.HashPath(log))
	}
	return 0
}

// IdentityOf returns the filepos.Entry.FileIdentity that an entry of f would have.
func IdentityOf(f File) uint64 {
	return filepos.Entry{Fingerprint: f.Fingerprint, RotationIdentity: RotationIdentityOf(f)}.FileIdentity()
}

// InodeOf returns the inode of a local file.
func InodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// IDAt returns the identity of a file. Inodes are reused, so it includes the file's birth (creation) time. If the file
// system does not record that, the device number takes its place, negated so that it cannot be mistaken for a time.
func IDAt(path string, info os.FileInfo) filepos.FileID {
	return filepos.FileID{Inode: InodeOf(info), BirthTime: cmp.Or(platform.BirthTime(path), -int64(info.Sys().(*syscall.Stat_t).Dev))}
}

// StatRegular is os.Stat, but also returns an error, along with the info, if path is not a regular file.
func StatRegular(path string) (os.FileInfo, error) {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file: only those can be followed", path)
	}
	return info, err
}

// PathNamesFile reports whether path currently leads to file.
func PathNamesFile(path string, file os.FileInfo) bool {
	atPath, err := os.Stat(path)
	return err == nil && os.SameFile(atPath, file)
}

// UnwrapPathError strips the operation and path from err, for messages that already name the file.
func UnwrapPathError(err error) error {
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
	case errors.Is(err, fs.ErrNotExist) && f.Ctime != 0:
		return errors.New("it is a link to a file that does not exist")
	case err != nil:
		return UnwrapPathError(err)
	case info.IsDir():
		return errors.New("it is a directory: add /* to read its files")
	case info.Mode()&fs.ModeSocket != 0:
		return errors.New("it is a socket")
	case !f.IsRegular || unix.Access(f.Path, unix.R_OK) == nil:
		return nil
	}
	file, err := os.Open(f.Path) // access(2) ignores capabilities, so try for real.
	if err != nil {
		return UnwrapPathError(err)
	}
	return file.Close()
}
