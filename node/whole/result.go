package whole

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/node/sink"
	"weir/stream"
)

// result is the file of what one run of the program prints. It has its name when all of it is on the disk.
type result struct {
	role *role
	path string
	file resultFile
	sum  sum
}

// resultFile is an *os.File.
type resultFile interface {
	io.WriteCloser
	Sync() error
}

// createResult makes an empty file.
func (r *role) createResult(path string) (resultFile, error) {
	if r.cfg.Disk == nil {
		return os.Create(path)
	}
	_ = r.cfg.Disk.Remove(path) // a node that died may have left it
	f, err := r.cfg.Disk.Open(path)
	return struct {
		io.Writer
		sink.File
	}{io.NewOffsetWriter(f, 0), f}, err
}

// writer is an io.Writer.
type writer func([]byte) error

func (w writer) Write(p []byte) (int, error) {
	if err := w(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// print runs the program. It prints to a pipe: many a program goes on, and ends well, after a write to a file has failed.
func (res *result) print(ctx context.Context, stdin *os.File) error {
	if run := res.role.cfg.Print; run != nil {
		return run(ctx, stdin, writer(func(p []byte) error { return res.write(ctx, p) }))
	}
	printed, stdout, err := os.Pipe()
	if err != nil {
		return stream.Retry(0, err)
	}
	pipes.Grow(stdout)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	copied := make(chan error)
	go func() { // ended by the deadline below
		err := res.copy(ctx, printed)
		if err != nil {
			cancel()
		}
		_ = printed.Close() // from here on writes to the pipe fail
		copied <- err
	}()
	err = res.role.cfg.Run(ctx, stdin, stdout)
	_ = stdout.Close()                           // the program may have done so
	_ = printed.SetReadDeadline(time.Unix(1, 0)) // a process that it has left behind may hold the pipe
	if failed := <-copied; failed != nil {
		return failed
	}
	return err
}

// copy writes what a pipe gives until its end, or else what it holds at its deadline.
func (res *result) copy(ctx context.Context, printed *os.File) error {
	buf := make([]byte, pipes.Size/4)
	for from := io.Reader(printed); ; {
		n, err := from.Read(buf)
		if err := res.write(ctx, buf[:n]); err != nil {
			return err
		}
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			_ = printed.SetReadDeadline(time.Time{}) // else the next Read fails
			from = io.LimitReader(unwaiting{printed}, 2*pipes.Size)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

// unwaiting is a pipe that ends when it is empty.
type unwaiting struct{ pipe *os.File }

func (u unwaiting) Read(p []byte) (n int, err error) {
	conn, err := u.pipe.SyscallConn()
	if err != nil {
		return 0, err
	}
	if failed := conn.Read(func(fd uintptr) bool { n, err = syscall.Read(int(fd), p); return true }); failed != nil {
		return 0, failed
	}
	if err == syscall.EAGAIN || err == nil && n == 0 {
		return 0, io.EOF
	}
	return max(n, 0), err
}

// write writes all of p, and waits while the disk is full.
func (res *result) write(ctx context.Context, p []byte) error {
	for len(p) > 0 {
		n, err := res.file.Write(p)
		_, _ = res.sum.Write(p[:n]) // it takes all
		if p = p[n:]; err == nil {
			continue
		}
		err = sink.DiskFailed(res.path, err)
		if _, full := stream.RetryAfter(err); !full {
			return err
		}
		res.role.hindered(err)
		_ = wait.Sleep(ctx, diskLook) // ctx is looked at below
		if res.role.hindered(nil); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// keep gives the result its name.
func (res *result) keep(durable bool) error {
	if err := res.sum.save(res.path, durable); err != nil {
		return err
	}
	var err error
	if durable {
		err = res.file.Sync()
	}
	if err = errors.Join(err, res.file.Close()); err == nil {
		err = atomicfile.Rename(res.path+".new", res.path, durable)
	}
	if err != nil {
		_ = os.Remove(res.path) // its input must not go
		return sink.DiskFailed(res.path, err)
	}
	return nil
}

// drop removes what was not kept.
func (res *result) drop() {
	_, _ = res.file.Close(), os.Remove(res.path+".new") // after keep both are done
}
