package worker

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"weir/stream"
)

// NewSink looks the program up and returns a sink that runs it for each batch of records. The bodies, each with a
// newline, are its standard input; a whole file comes alone, to the byte. What the program prints goes to the log, like
// its stderr. Line, Frame, Procs, OK and Attempts do not apply.
//
// Exit code 0 acks the batch. Whether the data is durable then is up to the program. A batch that failed comes again,
// in parts or with other records, so the program may see a record twice. Exit code 75 has the sink wait, 65 blames a
// record of the batch, 126 and 127 stop the run. Any other code is a failed attempt of each record, and so is a
// Deadline without a byte read or printed; then each record comes alone.
func NewSink(cfg Config) (stream.Sink, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return &sink{program: p, stdout: &limiter{log: p.stderr.log, stdout: true}}, nil
}

// sinkKeepMax is the largest batch whose memory is kept for the next, in bytes.
const sinkKeepMax = 4 << 20

type sink struct {
	*program
	stdout *limiter

	buf           []byte
	printed, errs tail
}

// Load has nothing: a program is not asked what it has seen.
func (*sink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write runs the program to its end.
func (s *sink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for len(rs) > 0 {
		n := 1
		for !rs[0].IsFile() && n < len(rs) && !rs[n].IsFile() {
			n++
		}
		if err := s.write(ctx, rs[:n]); err != nil {
			return err
		}
		rs = rs[n:]
	}
	return nil
}

// write runs the program for one file, or for some records of text. These may have different headers, so it gets none.
func (s *sink) write(ctx context.Context, rs []stream.Record) error {
	if rs[0].IsFile() {
		return s.run(ctx, &rs[0], &input{body: rs[0].Body, exact: true}, ofJob(rs[0]))
	}
	s.buf = s.buf[:0]
	for i := range rs {
		if i > 0 {
			s.buf = append(s.buf, '\n')
		}
		s.buf = append(s.buf, rs[i].Body...)
	}
	err := s.run(ctx, &stream.Record{Attempt: rs[0].Attempt}, &input{body: s.buf}, slices.ContainsFunc(rs, ofJob))
	if cap(s.buf) > sinkKeepMax {
		s.buf = nil
	}
	return err
}

// run runs one process for a record.
func (s *sink) run(ctx context.Context, r *stream.Record, in *input, job bool) error {
	ctx, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	s.printed.begin(s.stdout, func([]byte) {})
	s.errs.begin(s.stderr, func([]byte) {})
	cmd := s.command(ctx)
	cmd.Env = append(headerEnv(s.env, r.Header), "WEIR_ATTEMPT="+strconv.Itoa(r.Attempt))
	cmd.alone = job
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, &s.printed, &s.errs
	if err := s.start(cmd); err != nil {
		return err
	}
	stop := cmd.guard(s.deadline, func() int64 { return in.read() + s.printed.n.Load() + s.errs.n.Load() }, kill)
	err := s.wait(ctx, cmd)
	stop()
	s.printed.end()
	s.errs.end()
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", s.name, context.Cause(ctx))
	case code == exitData:
		return stream.Poison(s.exitError(cmd.ProcessState, &s.errs))
	case code != 0:
		return s.exitError(cmd.ProcessState, &s.errs)
	}
	return s.pipeError(err)
}

// Close has nothing to close: between Writes no process runs.
func (*sink) Close() error { return nil }
