package read

import (
	"context"
	"errors"
	"io"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/read/filepos"
	"weir/stream"
)

// loggingReader wraps the text reader of a pass, and tells a perinput.Generation where each file begins and ends, and which
// records are acked.
type loggingReader struct {
	stream.Reader
	src        *multiFileSource
	generation *perinput.Generation
	task       int // the first task that has not ended
}

// newLoggingReader returns the reader of a planned pass. It takes over generation.
func (t incrementalTap) newLoggingReader(p *pass, generation *perinput.Generation, from filepos.Position) (stream.Reader, error) {
	p.logged = &loggingReader{generation: generation}
	r, err := t.newPassReader(p, from)
	if err != nil {
		return nil, errors.Join(err, generation.Close())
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
	if !r.generation.HasOpenFile() || r.src.posIndex != r.task || r.src.posAtFileEnd() {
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
	wasAcked = r.generation.AddRecord()
	if endsFile { // A checkpoint after the file must find its end in the log.
		err = r.endTasksBefore(ctx, r.task+1)
	}
	return wasAcked, err
}

func (r *loggingReader) decode(position stream.Position) filepos.Position {
	pos, _ := filepos.Decode(position) // The source has just encoded it.
	return r.src.tap.withFileName(pos)
}

// beginTask begins the file of r.task, unless it has begun.
func (r *loggingReader) beginTask(ctx context.Context) error {
	if r.generation.HasOpenFile() {
		return nil
	}
	task := &r.src.pass.tasks[r.task]
	file := perinput.File{Path: task.Path, Name: r.src.tap.inputName(task.Path), Fingerprint: task.Hash()}
	return r.generation.BeginFile(file, task.from.Offset == 0, func() ([]byte, error) { return r.src.pass.schemaOf(ctx, task.File) })
}

// endTasksBefore ends the files before the task with the given index, all of whose records Next has returned.
func (r *loggingReader) endTasksBefore(ctx context.Context, end int) error {
	for ; r.task < end; r.task++ {
		task := &r.src.pass.tasks[r.task]
		if task.result == nil && r.src.pass.isResumed {
			return connector.RoutineReset(task.Path + " cannot be read any more, so the unfinished files start over")
		} else if task.result == nil { // The file could not be opened, or not be read to its end.
			r.generation.DropFile()
			continue
		}
		if err := r.beginTask(ctx); err != nil {
			return err
		}
		if err := r.generation.EndFile(task.result.Size, task.result.CRC); err != nil {
			return err
		}
	}
	return nil
}

// Done implements stream.Reader.
func (r *loggingReader) Done(position stream.Position, err error) {
	r.Reader.Done(position, err)
	pos := r.decode(position)
	r.generation.Ack(pos.Path())
}

// Close implements stream.Reader.
func (r *loggingReader) Close() error { return errors.Join(r.Reader.Close(), r.generation.Close()) }

func (r *loggingReader) finishGeneration(ctx context.Context) error { return r.generation.Finish(ctx) }
