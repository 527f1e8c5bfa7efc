package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
	"weir/stream"
)

// A tap that waits for its sinks polls their log, first quickly, because small outputs take only a few syncs.
const (
	minSinkPollInterval = time.Millisecond
	maxSinkPollInterval = 10 * time.Millisecond
)

// loggingReader wraps the text reader of a pass, and writes to a filetable.InputLog where each file begins and ends, and when
// all its records are acked.
type loggingReader struct {
	stream.Reader
	src *multiFileSource
	// log is never refreshed, so its Inputs are those of earlier readers.
	log *filetable.InputLog

	// Only the reading goroutine uses the next five fields.
	nextSeq        uint64
	nextIndex      int           // in the log, of the next file to begin
	task           int           // the first task that has not ended
	current        *fileInFlight // the file of that task; nil before it has begun
	previousSchema []byte        // of the last file that has begun

	mu       sync.Mutex
	inFlight map[string]*fileInFlight // by path
	ackErr   error                    // the first failure to log an ack
}

// fileInFlight is a file that has begun, and is not acked.
type fileInFlight struct {
	index    int  // in the log
	wasAcked bool // an earlier reader has got all acks, so the file's records become gaps
	// pending counts the unacked records, plus one until the file has ended. Protected by loggingReader.mu.
	pending int
}

// newLoggingReader returns the reader of a planned pass, whose first file has the index firstIndex in log. It takes over log.
func (t incrementalTap) newLoggingReader(ctx context.Context, p *pass, log *filetable.InputLog, firstIndex int, from filepos.Position) (stream.Reader, error) {
	id := connector.FirstID(ctx)
	p.logged = &loggingReader{log: log, nextSeq: id.Seq, nextIndex: firstIndex, inFlight: make(map[string]*fileInFlight)}
	if !slices.Contains(log.Sources, id.Source) {
		if err := log.AppendSource(id.Source); err != nil {
			return nil, errors.Join(err, log.Close())
		}
	}
	r, err := t.newPassReader(p, from)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return r, nil
}

// Next implements stream.Reader.
func (r *loggingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := r.Reader.Next(ctx)
	var logErr error
	switch {
	case err == nil, errors.Is(err, stream.ErrGone):
		var wasAcked bool
		if wasAcked, logErr = r.addRecord(ctx, position); wasAcked {
			out, err = stream.Out{}, stream.ErrGap
		}
	case errors.Is(err, io.EOF):
		logErr = r.endTasksBefore(ctx, len(r.src.paths))
	case ctx.Err() == nil && len(r.src.paths) > 0: // The files before a bad one are complete.
		r.src.Location() // moves posIndex past the files whose text is consumed
		logErr = r.endTasksBefore(ctx, r.src.posIndex)
	}
	if logErr != nil {
		return stream.Out{}, nil, logErr
	}
	return out, position, err
}

// addRecord assigns the record that ends at position to its file. It reports whether an earlier reader has finished that file.
func (r *loggingReader) addRecord(ctx context.Context, position stream.Position) (wasAcked bool, err error) {
	endsFile := false
	if r.current == nil || r.src.posIndex != r.task || r.src.posAtFileEnd() {
		pos := r.decode(position)
		task := r.task + slices.Index(r.src.paths[r.task:], pos.Path())
		if err := r.endTasksBefore(ctx, task); err != nil {
			return false, err
		}
		if err := r.beginTask(ctx); err != nil {
			return false, err
		}
		endsFile = pos.Offset == 0
	}
	r.mu.Lock()
	r.current.pending++
	r.mu.Unlock()
	r.nextSeq, wasAcked = r.nextSeq+1, r.current.wasAcked
	if endsFile { // A checkpoint after the file must find its end in the log.
		err = r.endTasksBefore(ctx, r.task+1)
	}
	return wasAcked, err
}

func (r *loggingReader) decode(position stream.Position) filepos.Position {
	pos, _ := filepos.Decode(position) // The source has just encoded it.
	return r.src.tap.withFileName(pos)
}

// beginTask sets r.current, unless it is set.
func (r *loggingReader) beginTask(ctx context.Context) error {
	if r.current != nil {
		return nil
	}
	task, file := &r.src.pass.tasks[r.task], &fileInFlight{index: r.nextIndex, pending: 1}
	if r.nextIndex < len(r.log.Inputs) {
		logged := r.log.Inputs[r.nextIndex]
		if logged.Path != task.Path || task.from.Offset == 0 && logged.FirstSeq != r.nextSeq {
			return connector.RoutineReset(logged.Path + " has other records than before, so the unfinished files start over")
		}
		file.wasAcked = logged.IsAcked
	} else {
		schema, err := r.src.pass.schemaOf(ctx, task.File)
		if err == nil {
			err = r.log.AppendBegin(filetable.LoggedInput{Index: r.nextIndex, Path: task.Path, Name: r.src.tap.inputName(task.Path),
				Fingerprint: task.Hash(), FirstSeq: r.nextSeq, Schema: schema}, r.previousSchema)
		}
		if err != nil {
			return fmt.Errorf("begin to read %s: %w", task.Path, err)
		}
		r.previousSchema = schema
	}
	r.current, r.nextIndex = file, r.nextIndex+1
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight[task.Path] = file
	return nil
}

// endTasksBefore ends the files before the task with the given index, all of whose records Next has returned.
func (r *loggingReader) endTasksBefore(ctx context.Context, end int) error {
	for ; r.task < end; r.task, r.current = r.task+1, nil {
		task := &r.src.pass.tasks[r.task]
		if task.result == nil && r.src.pass.isResumed {
			return connector.RoutineReset(task.Path + " cannot be read any more, so the unfinished files start over")
		} else if task.result == nil { // The file could not be opened.
			continue
		}
		if err := r.beginTask(ctx); err != nil {
			return err
		}
		if err := r.log.AppendEnd(r.current.index, task.result.Size, task.result.CRC); err != nil {
			return fmt.Errorf("log the end of %s: %w", task.Path, err)
		}
		r.release(task.Path)
	}
	return nil
}

// Done implements stream.Reader.
func (r *loggingReader) Done(position stream.Position, err error) {
	r.Reader.Done(position, err)
	pos := r.decode(position)
	r.release(pos.Path())
}

// release decrements the pending count of a file, and logs the file's ack when none is left.
func (r *loggingReader) release(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	file := r.inFlight[path]
	if file.pending--; file.pending == 0 {
		delete(r.inFlight, path)
		r.ackErr = cmp.Or(r.ackErr, r.log.AppendAck(file.index)) // The lock keeps Close from missing the error.
	}
}

// Close implements stream.Reader.
func (r *loggingReader) Close() error {
	err := r.Reader.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(err, r.ackErr, r.log.Close())
}

// finishGeneration waits until the sinks have published all files, and retires the log. All records must be acked.
func (r *loggingReader) finishGeneration(ctx context.Context) error {
	table, role := r.src.tap.table()
	log, err := table.OpenLog(role)
	if log == nil {
		return cmp.Or(err, exitcode.Errorf(exitcode.Disk, "the log of input files was removed during the run: run again"))
	}
	defer log.Close() // Retire has synced the log.
	if err := waitForSinks(ctx, log); err != nil {
		return err
	}
	if err := log.Retire(); err != nil {
		return err
	}
	// A resumed generation is followed by another, which reads those files again.
	if i := slices.IndexFunc(log.Inputs, func(in *filetable.LoggedInput) bool { return in.IsLost }); i >= 0 && !r.src.pass.isResumed {
		return exitcode.Errorf(exitcode.Disk, "the unfinished output of %s was removed during the run: run again", log.Inputs[i].Path)
	}
	return nil
}

// waitForSinks returns once all sinks have finished the acked files of a log.
func waitForSinks(ctx context.Context, log *filetable.InputLog) error {
	backoff := wait.Backoff{Min: minSinkPollInterval, Max: maxSinkPollInterval}
	for _, in := range log.Acked {
		for !log.IsFinished(in) {
			if err := wait.Sleep(ctx, backoff.Next()); err != nil {
				return err
			}
			if err := log.Refresh(); err != nil {
				return err
			}
		}
	}
	return nil
}
