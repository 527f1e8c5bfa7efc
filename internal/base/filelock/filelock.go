// Package filelock locks files with flock(2), and explains the failure on a file system that lacks it.
package filelock

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Try locks f exclusively, or returns syscall.EWOULDBLOCK if it is locked already. setting names what decides where f is,
// such as a flag, for the error on a file system without locks.
func Try(f *os.File, setting string) error {
	return explain(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), setting)
}

func explain(err error, setting string) error {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.ENOLCK) {
		return fmt.Errorf("its file system has no locks (%w): point %s to another one, or mount it with support for flock", err, setting)
	}
	return err
}
