package platform

import (
	"errors"
	"os"
	"syscall"
)

// IsOutOfDescriptors reports whether err means that the process or the system has too many open files.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// HasFreeDescriptors reports whether the process could open n more files.
func HasFreeDescriptors(n int) bool {
	for range n {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return !IsOutOfDescriptors(err)
		}
		defer f.Close()
	}
	return true
}
