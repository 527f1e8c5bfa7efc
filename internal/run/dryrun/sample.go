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

	"weir/internal/badinput"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/exitcode"
	"weir/stream"
)

const (
	// firstWait is how long a tap that may never end has for its first record. It includes the time to connect, or to start a program.
	firstWait = 10 * time.Second
	// nextWait is how long it has for each further record.
	nextWait = 2 * time.Second
	// watchEvery is how often a watched partition is asked for input, as in a real run.
	watchEvery = 250 * time.Millisecond
)

// A sample is the first records of a tap. Once it is filled, it is the tap and the reader that the node gets.
type sample struct {
	role   string
	tap    stream.Tap
	traits connector.TapTraits
	blocks bool // Its records may be cut between lines.

	records []stream.Out
	lines   int
	bytes   int64
	end     string // why it has no more
}

// fill reads until the limit, the end of the input, or a pause in an input that may never end. It acks nothing.
func (s *sample) fill(ctx context.Context, cfg Config) error {
	var g errgroup.Group
	defer g.Wait()
	ctx, cancel := context.WithCancel(new(badinput.Counter).NewContext(ctx, cfg.Log.With("role", s.role)))
	defer cancel()
	records := make(chan stream.Out)
	g.Go(func() error { // ended by cancel
		defer close(records)
		return s.readAll(ctx, records)
	})
	can := connector.TapCapabilitiesOf(s.tap)
	for patience := firstWait; s.end == ""; {
		select {
		case out, more := <-records:
			if !more {
				s.end = "that is all its input"
				return cmp.Or(context.Cause(ctx), g.Wait())
			}
			s.add(out, cfg)
			patience = nextWait
		case <-time.After(patience):
			if why := ask(can.Waits); why != "" {
				return exitcode.Wrap(exitcode.Unreachable, errors.New(why))
			}
			if s.traits.Endless || !s.traits.Resumes {
				s.end = cmp.Or(ask(can.Idle), fmt.Sprintf("no new input came for %v", patience))
			}
		}
	}
	return nil
}

// ask calls an ability that a tap may lack.
func ask(ability func() string) string {
	if ability == nil {
		return ""
	}
	return ability()
}

// add keeps a record, or as many lines of a block as the limit allows.
func (s *sample) add(out stream.Out, cfg Config) {
	lines := 1
	if s.blocks {
		room := cfg.Limit - s.lines
		first := bytes.SplitN(out.Body, newline, room+1)
		lines = min(len(first), room)
		out.Body = bytes.Join(first[:lines], newline)
	}
	s.records = append(s.records, out)
	s.lines += lines
	s.bytes += int64(len(out.Body))
	switch {
	case s.lines == cfg.Limit:
		s.end = "that is the --limit"
	case s.bytes >= cfg.Memory:
		s.end = "that fills the --memory"
	}
}

// readAll sends the records of all partitions. Partitions that end are read in turn, so that each dry run shows the same.
func (s *sample) readAll(ctx context.Context, to chan<- stream.Out) error {
	if conform := connector.TapCapabilitiesOf(s.tap).Conform; conform != nil {
		conform(nil, false)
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
		g.Go(func() error { return s.readPartition(ctx, partition, to) }) // ended by ctx
	}
	return g.Wait()
}

// readPartition sends the records of a partition. Of a watched one, these are the files that are there first.
func (s *sample) readPartition(ctx context.Context, partition string, to chan<- stream.Out) error {
	rereads := connector.TapCapabilitiesOf(s.tap).Rereads
	if rereads == nil {
		_, err := read(ctx, s.tap, partition, to)
		return err
	}
	for rereads.Input(partition).Watched {
		unread, err := rereads.Unread(ctx, partition, nil)
		if unread && err == nil {
			break
		}
		if err = cmp.Or(err, wait.Sleep(ctx, watchEvery)); err != nil {
			return err
		}
	}
	var ledger []byte
	for {
		at, err := read(ctx, rereads.Beyond(ledger), partition, to)
		if !connector.IsRoutineReset(err) {
			return err
		}
		if ledger, err = rereads.Ledger(ctx, partition, ledger, at); err != nil {
			return err
		}
	}
}

// read sends the records of one generation, and returns the position after the last.
func read(ctx context.Context, tap stream.Tap, partition string, to chan<- stream.Out) (at stream.Position, _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r, err := tap.Open(ctx, partition, nil)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if browse := connector.ReaderCapabilitiesOf(r).Browse; browse != nil {
		browse()
	}
	for ctx.Err() == nil {
		out, after, err := r.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return at, nil
		case errors.Is(err, stream.ErrGone):
		case err != nil:
			return at, err
		default:
			select {
			case to <- stream.Out{Body: bytes.Clone(out.Body), Key: bytes.Clone(out.Key), Header: maps.Clone(out.Header), Port: out.Port}:
			case <-ctx.Done():
			}
		}
		at = append(at[:0], after...)
	}
	return at, context.Cause(ctx)
}

func (s *sample) Partitions(context.Context) ([]string, error) { return []string{"sample"}, nil }

func (s *sample) Replayable() bool { return false }

func (s *sample) BlockMax() int { return connector.TapCapabilitiesOf(s.tap).BlockMax }

func (s *sample) Open(context.Context, string, stream.Position) (stream.Reader, error) { return s, nil }

func (s *sample) Next(context.Context) (stream.Out, stream.Position, error) {
	if len(s.records) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	out := s.records[0]
	s.records = s.records[1:]
	return out, nil, nil
}

func (s *sample) Done(stream.Position, error) {}

func (s *sample) Close() error { return nil }
