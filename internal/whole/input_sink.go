package whole

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/tempdir"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/write"
	"weir/stream"
)

// inputSink is the sink half of a whole-input role that stores its data in files. The role collects records in a file
// that is called an input. Its program later reads that file and writes a result, which the role's tap half emits. Each
// period of a periodic role gets a new input, and so does each second run, so the files are numbered: input.0, input.1
// and so on. A result has the number of its input.
//
// inputSink appends records to the newest input, the active one. It delegates to the role's spool, an ordinary file
// sink, whose journal ensures that each record is stored exactly once, even across a restart.
type inputSink struct{ role *wholeRole }

// Path implements stream.FileSink. The result is not a real path, but a name for what the sink writes, by which weir
// tracks whether the pipeline's run has begun it. It includes the node, because each node of the role has its own input.
func (in *inputSink) Path() string { return "/input of/" + in.role.cfg.Node }

// Begin opens the sink. It resumes the newest input, or removes all files if fresh is set.
func (in *inputSink) Begin(ctx context.Context, fresh bool) error {
	r := in.role
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spool != nil { // An earlier call of Begin failed.
		_ = r.spool.Close()
		r.spool = nil
	}
	if err := r.prepareDir(fresh); err != nil {
		return err
	}
	if err := r.checkFormat(); err != nil {
		return err
	}
	// Without cfg.Dir the files are temporary and do not survive the node, so set Hasty, which skips every fsync.
	file, err := write.OpenFile(write.FileConfig{Path: r.inputPath(r.activeInput), Hasty: r.cfg.Dir == "", Disk: r.cfg.Disk, Log: r.cfg.Log})
	if err != nil {
		return err
	}
	r.spool = file.(spoolFile) // The sink for a regular file has these methods.
	if !fresh {
		// Check that no other process has changed the file. The spool's Begin would tolerate that.
		if err := r.spool.Intact(); err != nil {
			return damagedError(r.inputPath(r.activeInput), err)
		}
	}
	info, err := os.Stat(r.inputPath(r.activeInput))
	if err == nil {
		err = r.spool.Begin(ctx, fresh)
	}
	if err == nil {
		err = r.restoreChecksumLocked()
	}
	r.lastWriteAt, r.oldestResult, r.inputEnded = time.Time{}, 0, false
	if err == nil && r.inputChecksum.Bytes > 0 {
		r.lastWriteAt = info.ModTime()
	}
	// Results from the one that the tap is reading onward are protected from deletion. The tap has not started yet, so
	// protect them all.
	r.setReadingResult(0)
	r.publishStatusLocked()
	return err
}

// restoreChecksumLocked verifies the active input against its saved checksum. The file may have grown since that was
// saved, so it then extends the checksum over the rest of the file, and saves it again.
func (r *wholeRole) restoreChecksumLocked() error {
	path := r.inputPath(r.activeInput)
	want, _, err := loadChecksum(path)
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return damagedError(path, err)
	}
	defer f.Close() // The file is only read.
	r.inputChecksum = checksum{}
	err = r.inputChecksum.extendFromFile(f, want.Bytes)
	prefixSum := r.inputChecksum
	if err == nil {
		err = r.inputChecksum.extendFromFile(f, math.MaxInt64)
	}
	if err != nil {
		return damagedError(path, err)
	}
	if err := want.compare(path, prefixSum); err != nil {
		return err
	}
	return r.inputChecksum.save(path, false) // false: without fsync
}

func (r *wholeRole) setDir(dir string) {
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	r.dir = dir
}

// prepareDir finds the input to resume, which is the newest one that has a journal, and sets activeInput to it. If fresh
// is set, it instead empties the directory, or creates a temporary one, and starts with input 0.
func (r *wholeRole) prepareDir(fresh bool) (err error) {
	r.activeInput = -1
	if r.dir == "" && fresh {
		dir, err := tempdir.Make()
		if err != nil {
			return diskio.ClassifyDiskError(os.TempDir(), err)
		}
		r.setDir(dir)
	}
	files, err := os.ReadDir(r.dir)
	for _, f := range files {
		if fresh {
			if info, _ := f.Info(); info != nil && info.Size() > 0 && strings.HasPrefix(f.Name(), "input.") {
				r.cfg.Log.Warn("the run starts over: dropping the lines that an earlier run collected", "dir", r.dir, "bytes", info.Size())
			}
			err = errors.Join(err, os.Remove(filepath.Join(r.dir, f.Name())))
			// The journal of input.N is named .input.N.seen.
		} else if name, ok := strings.CutSuffix(f.Name(), ".seen"); ok {
			n, _ := strconv.Atoi(strings.TrimPrefix(name, ".input."))
			r.activeInput = max(r.activeInput, n)
		}
	}
	switch {
	case fresh && err != nil:
		return diskio.ClassifyDiskError(r.dir, err)
	case fresh:
		r.activeInput = 0
	case r.activeInput < 0:
		return &stream.ConfigError{Err: errors.New("the input that this node had is lost with it: start over with --from-start, and keep a --data-dir if nodes may die")}
	default:
		// A later input that has data must have had a journal, so that journal is lost.
		if next, err := os.Stat(r.inputPath(r.activeInput + 1)); err == nil && next.Size() > 0 {
			return damagedError(r.journalPath(r.activeInput+1), fs.ErrNotExist)
		}
	}
	return nil
}

func (in *inputSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	in.role.mu.Lock()
	defer in.role.mu.Unlock()
	return in.role.spool.Load(ctx, source)
}

func (in *inputSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return in.role.writeRecords(ctx, rs, seen)
}

func (in *inputSink) Close() error {
	r := in.role
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spool == nil {
		return nil
	}
	err := r.spool.Close()
	r.spool = nil
	// The program may have been started eagerly, before its input was complete. Kill it, and discard its output.
	r.stopEagerRunLocked()
	if r.cfg.Dir == "" {
		err = errors.Join(err, tempdir.Remove(r.dir))
		r.setDir("")
	}
	return err
}

// checkFormat guards against feeding the program records that an earlier run has encoded for another program.
// Config.Format names the current encoding, and a file next to the inputs names the stored one. If the program cannot
// read the stored encoding, checkFormat fails, unless all inputs are empty. In that case it updates the file.
func (r *wholeRole) checkFormat() error {
	if r.cfg.Format == "" || r.cfg.Dir == "" {
		return nil
	}
	path := filepath.Join(r.dir, "format")
	storedFormat, err := os.ReadFile(path)
	switch {
	case r.canReadFormat(string(storedFormat)):
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return damagedError(path, err)
	}
	for n := range r.activeInput + 1 {
		if input, err := os.Stat(r.inputPath(n)); err == nil && input.Size() > 0 {
			return &stream.ConfigError{Err: errFormatMismatch}
		}
	}
	// Replace the file atomically, and sync it.
	if err := atomicfile.Replace(path, []byte(r.cfg.Format), true); err != nil {
		return diskio.ClassifyDiskError(path, err)
	}
	return nil
}
