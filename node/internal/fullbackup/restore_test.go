package fullbackup

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/stream"
)

type unreadableFile struct{}

func (unreadableFile) ReadAt([]byte, int64) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: "backup", Err: syscall.EIO}
}

func TestDiskErrorIsNoDamagedBackup(t *testing.T) {
	_, _, diskErr := ReadState(unreadableFile{})
	_, _, dataErr := ReadState(strings.NewReader("weir"))
	for want, err := range map[int]error{exitcode.Disk: diskErr, exitcode.Data: dataErr} {
		if err = new(Service).explain(err); stream.ExitCode(err) != want {
			t.Errorf("got %v with exit code %d, want %d", err, stream.ExitCode(err), want)
		}
	}
}
