package diskio

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"weir/internal/base/platform"
	"weir/internal/base/tempdir"
	"weir/internal/failure/health"
	"weir/stream"
)

// DiskError reports that the output cannot be written, because its disk is full or read-only, or the path is wrong.
type DiskError struct {
	Path string // the file's path, or a display name if the sink writes to an io.Writer
	Err  error
}

// NewDiskError wraps an operating system error. It strips an *fs.PathError, so that the message names the path only
// once.
func NewDiskError(path string, err error) *DiskError {
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		err = pe.Err
	}
	return &DiskError{Path: path, Err: err}
}

func (e *DiskError) Error() string { return fmt.Sprintf("write %s: %v", e.Path, e.Err) }

func (e *DiskError) Unwrap() error { return e.Err }

// ExitCode returns EX_IOERR from sysexits.h.
func (e *DiskError) ExitCode() int { return 74 }

// ClassifyDiskError returns the error that a sink reports for a failed write to path. That is a stream.Retry if the
// disk is full or no file descriptor is free, and otherwise a *DiskError that stops the run.
func ClassifyDiskError(path string, err error) error {
	diskErr := NewDiskError(path, err)
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		diskErr.Path = pe.Path // The error may concern the sink's crash recovery journal, which is a separate file.
	}
	// The fault may be specific to this machine. MarkLocal says so, which lets the run continue if another node can take over
	// the role.
	diskErr.Err = health.MarkLocal(diskErr.Err)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		diskErr.Err = fmt.Errorf("%w: free some disk space, and the sink continues", diskErr.Err)
		if tempdir.Contains(diskErr.Path) {
			diskErr.Err = fmt.Errorf("%w; %s", diskErr.Err, tempdir.Remedy)
		}
		return stream.Retry(0, diskErr) // A delay of 0 lets the caller choose when to retry.
	}
	if platform.IsOutOfDescriptors(err) {
		diskErr.Err = fmt.Errorf("%w: the sink continues when others are closed; ulimit -n sets the limit", diskErr.Err)
		return stream.Retry(0, diskErr)
	}
	// Wrapping the cause in a ConfigError tells weir not to retry. The DiskError stays the outer error, so that the process
	// exits with its code and not with that of the ConfigError.
	diskErr.Err = &stream.ConfigError{Err: diskErr.Err}
	return diskErr
}
