package platform

import "golang.org/x/sys/unix"

// Birth is when a file was made, in ns since 1970; 0: its file system does not tell. It differs between files that had the same inode.
func Birth(path string) int64 {
	var s unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &s) != nil || s.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return s.Btime.Sec*1e9 + int64(s.Btime.Nsec)
}
