package each

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"weir/internal/failure/breaker"
	"weir/internal/worker/callee"
	"weir/internal/worker/proc"
	"weir/stream"
)

// NewSink returns a sink that runs a program once for each batch of records. The bodies,
// each followed by a newline, are its standard input. A record that is a file is passed alone, byte for byte. The
// program's stdout is logged like its stderr. A sink ignores the settings that select a long-running program (Line,
// Frame), the number of processes (Procs), further successful exit codes (OK), and the number of attempts (Attempts).
//
// Exit code 0 acks the batch. Whether the data is durable by then is up to the program. The records of a failed batch are
// delivered again, possibly grouped differently, so the program may see a record twice. The other exit codes mean:
//
//   - 75: the sink waits and retries.
//   - 65: some record of the batch is bad. The batch is split to find it, and it becomes a dead letter.
//   - 126 and 127: the run stops.
//   - Any other: a failed attempt for every record, after which each is retried alone. The same happens if the program
//     neither reads nor prints a byte for its deadline.
func NewSink(p *callee.Role) stream.Sink {
	return &programSink{Role: p, stdoutLog: &proc.OutputLog{Log: p.StderrLog.Log, Name: "stdout"}}
}

// maxRetainedSinkBytes is the size of the largest batch buffer that is reused for the next batch.
const maxRetainedSinkBytes = 4 << 20

// programSink implements stream.Sink by piping records into a new process for each write.
type programSink struct {
	*callee.Role
	stdoutLog *proc.OutputLog

	buf []byte
	// These log what the program prints, and retain its last lines for error messages. Stdout is treated like stderr, so
	// both have the same type.
	stdoutTail, stderrTail proc.Tail
}

// Load returns no stored dedup set, because a program cannot be queried for the records that it has already written.
func (*programSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write runs the program to completion for each file, and for each sequence of adjacent text records. It ignores the
// update to the dedup set (stream.Seen), which a program cannot store.
func (s *programSink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for len(records) > 0 {
		n := 1
		for !records[0].IsFile() && n < len(records) && !records[n].IsFile() {
			n++
		}
		if err := s.writeGroup(ctx, records[:n]); err != nil {
			return checkSinkTimeout(ctx, &records[0], err)
		}
		records = records[n:]
	}
	return nil
}

// writeGroup runs the program for one file or for several text records. The headers of a file are passed in environment
// variables. Those of text records are not, because they may differ from record to record.
func (s *programSink) writeGroup(ctx context.Context, records []stream.Record) error {
	if records[0].IsFile() {
		return s.runProcess(ctx, &records[0], &stdinWriter{body: records[0].Body, omitNewline: true}, belongsToJob(records[0]))
	}
	s.buf = s.buf[:0]
	for i := range records {
		if i > 0 {
			s.buf = append(s.buf, '\n')
		}
		s.buf = append(s.buf, records[i].Body...)
	}
	err := s.runProcess(ctx, &stream.Record{Attempt: records[0].Attempt}, &stdinWriter{body: s.buf}, slices.ContainsFunc(records, belongsToJob))
	if cap(s.buf) > maxRetainedSinkBytes {
		s.buf = nil
	}
	return err
}

// runProcess runs one process that reads stdin. r supplies the headers and the attempt number for its environment.
// forJob means that some of the input belongs to a submitted job.
func (s *programSink) runProcess(ctx context.Context, r *stream.Record, stdin *stdinWriter, forJob bool) error {
	ctx, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	// A sink has no port to forward printed lines to, so the callbacks for them do nothing.
	s.stdoutTail.Prepare(s.stdoutLog, func([]byte) {})
	s.stderrTail.Prepare(s.StderrLog, func([]byte) {})
	cmd := s.NewProcess(ctx, 0) // A sink has one process at a time.
	cmd.Env = append(appendHeaderEnv(s.Env, r.Header), "WEIR_ATTEMPT="+strconv.Itoa(r.Attempt))
	cmd.KillDescendants = forJob // nothing that a job started may outlive its run
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &s.stdoutTail, &s.stderrTail
	if err := cmd.Start(); err != nil {
		return err
	}
	stopWatchdog := cmd.StartWatchdog(s.Deadline, func() int64 {
		return stdin.bytesConsumed() + s.stdoutTail.BytesRead.Load() + s.stderrTail.BytesRead.Load()
	}, kill)
	err := cmd.Wait(ctx)
	stopWatchdog()
	s.stdoutTail.Flush()
	s.stderrTail.Flush()
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", s.Name, context.Cause(ctx))
	case code == proc.ExitDataErr:
		return stream.Poison(s.FailureOf(cmd.ProcessState, &s.stderrTail))
	case code != 0:
		return s.FailureOf(cmd.ProcessState, &s.stderrTail)
	}
	return s.PipeError(err)
}

// Close does nothing, because no process runs between writes.
func (*programSink) Close() error { return nil }

// checkSinkTimeout tells the role's breaker if a sink's program is unavailable. Such a write is retried in place, so the
// inlet never sees its failure. checkSinkTimeout returns writeErr, unless the run must stop.
func checkSinkTimeout(ctx context.Context, r *stream.Record, writeErr error) error {
	if _, isRetry := stream.RetryAfter(writeErr); !isRetry {
		return writeErr
	}
	guard, _ := breaker.GuardOf[stream.Record](ctx)
	if d := guard.CallFailed(r, writeErr); d.Action == breaker.Stop {
		return breaker.MarkDecided(errors.New(writeErr.Error()), d)
	}
	return writeErr
}
