package whole

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"time"

	"weir/internal/base/glob"
	"weir/stream"
)

// files is the keeper of a role that has its inputs and results in a directory of its node.
type files struct{ *role }

func (r files) writeLocked(ctx context.Context, rs []stream.Record, seen stream.Seen, _ time.Time) error {
	path := r.input(r.number)
	if info, err := os.Stat(path); err != nil {
		return damaged(path, err)
	} else if info.Size() != r.sum.Bytes { // the spool would go on behind what is there
		return r.sum.match(path, sum{Bytes: info.Size()})
	}
	if err := r.spool.Write(ctx, rs, seen); err != nil {
		return err
	}
	_, _ = r.sum.Write(r.spool.Written()) // it takes all
	_ = r.sum.save(path, false)           // it may lag until the input is cut
	return nil
}

func (r files) nextLocked() error {
	if err := r.sum.save(r.input(r.number), r.IsDurable()); err != nil {
		return err
	}
	return r.spool.Next(r.input(r.number + 1))
}

func (r files) hasInput(n int) bool {
	_, err := os.Stat(r.input(n))
	return err == nil
}

func (r files) openInput(n int) (source, error) {
	input, err := os.Open(r.input(n))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damaged(r.input(n), err)
	} else if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return &fileSource{file: input}, nil
}

func (r files) inputBytes() (bytes int64) {
	for _, path := range glob.FindIn(r.dir, "input.*") {
		if info, err := os.Stat(path); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

func (r files) keepResult(_ context.Context, _ int, res *result) error {
	return res.keep(r.IsDurable())
}

func (r files) findResult(_ context.Context, n int) (bool, error) {
	_, err := os.Stat(r.result(n))
	return err == nil, nil
}

func (r files) dropInput(n int) {
	spent := []string{r.journal(n)}
	if !r.cfg.Accumulates {
		spent = append(spent, r.input(n), sumPath(r.input(n)))
	}
	for _, path := range spent {
		_ = os.Remove(path) // an earlier reader may have done so
	}
}

func (r files) dropResult(n int) {
	_, _ = os.Remove(r.result(n)), os.Remove(sumPath(r.result(n))) // an earlier start of the node may have done so
}

// IsDurable reports whether the next start of the node uses the same directory.
func (r files) IsDurable() bool { return r.cfg.Dir != "" }

// fileSource reads the file of an input.
type fileSource struct {
	file *os.File
	sum  sum // of what was read
}

func (s *fileSource) Read(p []byte) (int, error) {
	n, err := s.file.Read(p)
	_, _ = s.sum.Write(p[:n]) // it takes all
	return n, err
}

func (s *fileSource) Close() error { return s.file.Close() }

func (s *fileSource) check() error {
	want, known, err := loadSum(s.file.Name())
	if !known {
		return err
	}
	if err := s.sum.read(s.file, math.MaxInt64); err != nil { // what the program did not want
		return damaged(s.file.Name(), err)
	}
	return want.match(s.file.Name(), s.sum)
}
