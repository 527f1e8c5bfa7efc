package whole

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"weir/node/sink"
	"weir/stream"
)

// errFormat says that inputs were written for another program.
var errFormat = errors.New("it holds partial sums of another aggregate: run with the earlier file and variables until its rows are out, " +
	"or begin anew with another --data-dir")

// checkFormat notes Config.Format beside the inputs. It fails if an input has records of another format.
func (r *role) checkFormat() error {
	if r.cfg.Format == "" || r.cfg.Dir == "" {
		return nil
	}
	path := filepath.Join(r.dir, "format")
	was, err := os.ReadFile(path)
	switch {
	case string(was) == r.cfg.Format:
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return damaged(path, err)
	}
	for n := range r.number + 1 {
		if input, err := os.Stat(r.input(n)); err == nil && input.Size() > 0 {
			return &stream.ConfigError{Err: errFormat}
		}
	}
	file, err := os.Create(path)
	if err == nil {
		_, err = file.WriteString(r.cfg.Format)
		err = errors.Join(err, file.Sync(), file.Close(), syncDir(r.dir))
	}
	if err != nil {
		return sink.DiskFailed(path, err)
	}
	return nil
}
