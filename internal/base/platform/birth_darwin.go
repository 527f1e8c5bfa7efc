package platform

import "syscall"

// Birth is when a file was made, in ns since 1970; 0: its file system does not tell. It differs between files that had the same inode.
func Birth(path string) int64 {
	var s syscall.Stat_t
	if syscall.Stat(path, &s) != nil {
		return 0
	}
	return max(s.Birthtimespec.Nano(), 0)
}
