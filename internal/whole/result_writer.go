package whole

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// resultWriter writes the output of one run of a whole-input role's program to a result file. It writes to path+".new",
// and commit renames that file, so a file at path is always complete.
type resultWriter struct {
	role *wholeRole
	path string
	file resultFile
	sum  checksum // of the bytes written so far; saved in a hidden file next to the result
}

// resultFile is the part of *os.File that a resultWriter needs. Tests and the simulator substitute their own.
type resultFile interface {
	io.WriteCloser
	Sync() error
}

// createResult creates an empty file. It uses Config.Disk, the simulator's file system, if that is set.
func (r *wholeRole) createResult(path string) (resultFile, error) {
	if r.cfg.Disk == nil {
		return os.Create(path)
	}
	_ = r.cfg.Disk.Remove(path) // A node that crashed may have left the file behind.
	f, err := r.cfg.Disk.Open(path)
	return struct {
		io.Writer
		diskio.File
	}{io.NewOffsetWriter(f, 0), f}, err
}

// writerFunc adapts a function to io.Writer.
type writerFunc func([]byte) error

func (w writerFunc) Write(p []byte) (int, error) {
	if err := w(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// runProgram runs the program to its end, and writes its output to the result file. The program's stdout is a pipe
// rather than the file itself, because many programs ignore a failed write and still exit with 0. stdin comes from
// newStdinPipe.
func (w *resultWriter) runProgram(ctx context.Context, stdin io.Reader) error {
	// A role may have a Go function, cfg.Print, that prints the output in place of an external program. The function runs
	// in this process, and so needs no pipe.
	if run := w.role.cfg.Print; run != nil {
		return run(ctx, stdin, writerFunc(func(p []byte) error { return w.write(ctx, p) }))
	}
	stdoutReader, stdoutWriter, err := os.Pipe()
	if err != nil {
		return stream.Retry(0, err) // a transient error; 0 requests no particular delay
	}
	pipes.Grow(stdoutWriter) // Enlarge the pipe's kernel buffer to pipes.Size, for throughput.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	copyDone := make(chan error)
	go func() { // ends at EOF, or through the read deadline that is set when the program has exited
		err := w.copyFromPipe(ctx, stdoutReader)
		if err != nil {
			cancel()
		}
		_ = stdoutReader.Close() // Further writes to the pipe fail.
		copyDone <- err
	}()
	err = w.role.cfg.Run(ctx, stdin.(*os.File), stdoutWriter)
	_ = stdoutWriter.Close() // The program may have closed it already.
	// A background process of the program may keep the pipe open, so that EOF never comes. A deadline in the past makes
	// copyFromPipe stop waiting for it.
	_ = stdoutReader.SetReadDeadline(time.Unix(1, 0))
	if copyErr := <-copyDone; copyErr != nil {
		return copyErr
	}
	return err
}

// copyFromPipe copies a pipe to the result file until EOF. Once the pipe's read deadline has passed, it copies only
// what is already in the pipe.
func (w *resultWriter) copyFromPipe(ctx context.Context, pipe *os.File) error {
	buf := make([]byte, pipes.Size/4)
	for src := io.Reader(pipe); ; {
		n, err := src.Read(buf)
		if err := w.write(ctx, buf[:n]); err != nil {
			return err
		}
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			_ = pipe.SetReadDeadline(time.Time{}) // Otherwise the next Read would fail too.
			// The limit exceeds what the pipe can hold, and ends the copy even if a background process keeps writing.
			src = io.LimitReader(nonblockingPipeReader{pipe}, 2*pipes.Size)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

// nonblockingPipeReader reads a pipe, and returns io.EOF as soon as the pipe is empty.
type nonblockingPipeReader struct{ pipe *os.File }

func (r nonblockingPipeReader) Read(p []byte) (n int, err error) {
	conn, err := r.pipe.SyscallConn()
	if err != nil {
		return 0, err
	}
	if connErr := conn.Read(func(fd uintptr) bool { n, err = syscall.Read(int(fd), p); return true }); connErr != nil {
		return 0, connErr
	}
	if err == syscall.EAGAIN || err == nil && n == 0 {
		return 0, io.EOF
	}
	return max(n, 0), err
}

// write writes all of p to the result file. While the disk is full, it waits and retries.
func (w *resultWriter) write(ctx context.Context, p []byte) error {
	for hasWarned := false; len(p) > 0; {
		n, err := w.file.Write(p)
		_, _ = w.sum.Write(p[:n]) // Writing to a checksum never fails.
		if p = p[n:]; err == nil {
			continue
		}
		err = diskio.ClassifyDiskError(w.path, err)
		if _, full := stream.RetryAfter(err); !full {
			return err
		}
		if !hasWarned {
			hasWarned = true
			w.role.cfg.Log.Warn("the result of a role with mode: whole is waiting", "err", err)
		}
		w.role.setStallReason(err)                // shown in the status while the role waits
		_ = wait.Sleep(ctx, fullDiskPollInterval) // ctx is checked below.
		if w.role.setStallReason(nil); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// commit saves the checksum, and renames the file to its final name. If durable is set, it syncs both to disk.
func (w *resultWriter) commit(durable bool) error {
	if err := w.sum.save(w.path, durable); err != nil {
		return err
	}
	var err error
	if durable {
		err = w.file.Sync()
	}
	if err = errors.Join(err, w.file.Close()); err == nil {
		err = atomicfile.Rename(w.path+".new", w.path, durable)
	}
	if err != nil {
		// The rename may have succeeded, and only the sync of the directory failed. If the file stayed at path, the result would
		// count as committed although it is not durable, and the role would remove its input.
		_ = os.Remove(w.path)
		return diskio.ClassifyDiskError(w.path, err)
	}
	return nil
}

// discard removes the temporary file. It does nothing after a successful commit.
func (w *resultWriter) discard() {
	_, _ = w.file.Close(), os.Remove(w.path+".new")
}
