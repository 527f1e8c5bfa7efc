package dryrun

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/assemble"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/badinput"
	"weir/internal/failure/exitcode"
	"weir/internal/record/tableslice"
	"weir/internal/ship/largefile"
	"weir/stream"
)

const (
	// firstRecordTimeout is how long a possibly unbounded tap may take to produce its first record. It includes the time
	// to connect, or to start a program.
	firstRecordTimeout = 10 * time.Second
	// nextRecordTimeout is how long such a tap may take for each further record.
	nextRecordTimeout = 2 * time.Second
	// watchPollInterval is how often a tap that watches for new files is polled, the same as in a real run.
	watchPollInterval = 250 * time.Millisecond
)

// tapSample holds the first records of a tap for `weir run --dry`, which tries a pipeline on a little real input without
// storing anything. readSample reads the records from the real tap without acking them. The tapSample then replaces that
// tap in the node: it implements both stream.Tap and stream.Reader, and returns the stored records. The real tap therefore
// never commits a position.
type tapSample struct {
	role        string
	tap         stream.Tap
	traits      connector.TapTraits
	emitsBlocks bool // records are blocks of lines, which may be truncated at a line boundary

	records    []stream.Out
	lines      int
	bytes      int64
	stopReason string // why sampling stopped; "" until it has
}

// readSample reads records until it has cfg.Limit lines or cfg.Memory bytes, until the input ends, or until a possibly
// unbounded input goes idle. It acks nothing.
func (s *tapSample) readSample(ctx context.Context, cfg Config) error {
	var g errgroup.Group
	defer g.Wait()
	// Through this context, the tap logs any malformed input that it skips.
	ctx, cancel := context.WithCancel(new(badinput.Counter).NewContext(ctx, cfg.Log.With("role", s.role), nil))
	defer cancel()
	records := make(chan stream.Out)
	g.Go(func() error { // stopped by cancel
		defer close(records)
		return s.readAll(ctx, records)
	})
	capabilities := connector.TapCapabilitiesOf(s.tap)
	for timeout := firstRecordTimeout; s.stopReason == ""; {
		select {
		case out, more := <-records:
			if !more {
				s.stopReason = "that is all its input"
				cancelErr := context.Cause(ctx)
				readErr := g.Wait()
				return cmp.Or(cancelErr, readErr)
			}
			if err := s.add(out, cfg); err != nil {
				return err
			}
			timeout = nextRecordTimeout
		case <-time.After(timeout):
			// The tap's optional method Waits returns why it is blocked, such as by an unreachable server.
			if reason := callOptional(capabilities.Waits); reason != "" {
				return exitcode.Wrap(exitcode.Unreachable, errors.New(reason))
			}
			// The input may never end if it is unbounded (Endless), or if the tap cannot resume it, as with a pipe. The optional
			// method Idle returns why the tap has no input, such as a missing file.
			if s.traits.Endless || !s.traits.Resumes {
				s.stopReason = cmp.Or(callOptional(capabilities.Idle), fmt.Sprintf("no new input arrived for %v", timeout))
			}
		}
	}
	return nil
}

// callOptional calls an optional method of a tap, and returns "" if the tap does not have it.
func callOptional(f func() string) string {
	if f == nil {
		return ""
	}
	return f()
}

// add appends a record to the sample. A block or a slice is truncated to the number of lines that the limit still allows.
func (s *tapSample) add(out stream.Out, cfg Config) (err error) {
	lines := 1
	if tableslice.IsMarked(out.Body, out.Header) {
		if out, lines, err = assemble.FirstRows(out, cfg.Limit-s.lines); err != nil {
			return err
		}
	}
	if s.emitsBlocks {
		remaining := cfg.Limit - s.lines
		first := bytes.SplitN(out.Body, newline, remaining+1)
		lines = min(len(first), remaining)
		out.Body = bytes.Join(first[:lines], newline)
	}
	s.records = append(s.records, out)
	s.lines += lines
	s.bytes += int64(len(out.Body) + out.Buffers.Bytes())
	switch {
	case s.lines == cfg.Limit:
		s.stopReason = "that is the --limit"
	case s.bytes >= cfg.Memory:
		s.stopReason = "that fills the --memory"
	}
	return nil
}

// readAll sends the records of all partitions to dst. Bounded partitions are read one after another, so that every dry
// run shows the same sample.
func (s *tapSample) readAll(ctx context.Context, dst chan<- stream.Out) error {
	// Some taps must divide their input into the same partitions as the other nodes of their role. They learn about those
	// through Conform, before they list their partitions. Here, the Raft log has no partitions yet.
	if conform := connector.TapCapabilitiesOf(s.tap).Conform; conform != nil {
		conform(nil)
	}
	partitions, err := s.tap.Partitions(ctx)
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	if !s.traits.Endless {
		g.SetLimit(1)
	}
	for _, partition := range partitions {
		g.Go(func() error { return s.readPartition(ctx, partition, dst) }) // stopped by ctx
	}
	return g.Wait()
}

// readPartition sends the records of one partition to dst. If the tap watches for files, readPartition waits until
// there are some, and reads only those. If the input is replaced while it is read, as by log rotation, the read
// history lets the tap continue with what it has not read yet.
func (s *tapSample) readPartition(ctx context.Context, partition string, dst chan<- stream.Out) error {
	// Rereads is set for a tap whose finished partitions may receive more input.
	rereader := connector.TapCapabilitiesOf(s.tap).Rereads
	if rereader == nil {
		_, err := readGeneration(ctx, s.tap, partition, dst)
		return err
	}
	for rereader.Input(partition).Watched { // Watched means that the partition waits for new files.
		unread, err := rereader.Unread(ctx, partition, nil) // Is there any input, given an empty read history?
		if unread && err == nil {
			break
		}
		if err != nil {
			return err
		}
		if err := wait.Sleep(ctx, watchPollInterval); err != nil {
			return err
		}
	}
	var history []byte
	for {
		// The reader of SkipHistory's tap ends with a routine reset if it needs to be reopened with an updated history, as
		// after a log rotation. That is not a failure.
		pos, err := readGeneration(ctx, rereader.SkipHistory(history), partition, dst)
		if !connector.IsRoutineReset(err) {
			return err
		}
		if history, err = rereader.ReadHistory(ctx, partition, history, pos); err != nil {
			return err
		}
	}
}

// readGeneration opens the partition once, and sends its records to dst until the reader ends. It returns the position
// after the last record.
func readGeneration(ctx context.Context, tap stream.Tap, partition string, dst chan<- stream.Out) (pos stream.Position, _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r, err := tap.Open(ctx, partition, nil)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	// The optional method Browse tells the reader that no record will be acked, so that it does not wait for acks.
	if browse := connector.ReaderCapabilitiesOf(r).Browse; browse != nil {
		browse()
	}
	for ctx.Err() == nil {
		out, next, err := r.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return pos, nil
		case errors.Is(err, stream.ErrGone): // The tap says that nobody needs this record any more, so skip it.
		case err != nil:
			return pos, err
		default:
			out.Body, out.Key, out.Header, out.Buffers = bytes.Clone(out.Body), bytes.Clone(out.Key), maps.Clone(out.Header), out.Buffers.Clone()
			select {
			case dst <- out:
			case <-ctx.Done():
			}
		}
		pos = append(pos[:0], next...)
	}
	return pos, context.Cause(ctx)
}

func (s *tapSample) Partitions(context.Context) ([]string, error) { return []string{"sample"}, nil }

func (s *tapSample) Replayable() bool { return false }

// BlockMax returns the real tap's maximum block size in bytes.
func (s *tapSample) BlockMax() int { return connector.TapCapabilitiesOf(s.tap).BlockMax }

// FileInputs implements largefile.Tap, so that the node serves the large files of the sample.
func (s *tapSample) FileInputs() (largefile.Inputs, bool) {
	if tap, ok := s.tap.(largefile.Tap); ok {
		return tap.FileInputs()
	}
	return largefile.Inputs{}, false
}

func (s *tapSample) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return s, nil
}

func (s *tapSample) Next(context.Context) (stream.Out, stream.Position, error) {
	if len(s.records) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	out := s.records[0]
	s.records = s.records[1:]
	return out, nil, nil
}

func (s *tapSample) Done(stream.Position, error) {}

func (s *tapSample) Close() error { return nil }
