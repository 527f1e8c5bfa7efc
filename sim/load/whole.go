package load

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/node/whole"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// printParts is in how many writes the program of a whole role prints, so that a fault may meet one between others.
const printParts = 8

// whole makes both halves of a whole role, as the product has them. They keep their files in dir.
func (w *Workload) whole(r Role, id topology.NodeID, m *fault.Mount, dir string, pace *Pace) (stream.Tap, stream.Sink, error) {
	out, in, err := whole.New(whole.Config{
		Dir: filepath.Join(dir, "whole", r.Name), Node: string(id), Every: r.Every, Attempts: attemptsMax,
		Disk: m.System(),
		Print: func(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
			return pace.Work(ctx, func() error { return w.sort(ctx, id, r, stdin, stdout) })
		},
	})
	if err != nil {
		return nil, nil, err
	}
	spool := r
	spool.Takes = 0 // it is the program's
	made := &checkedSink{fileSink: in.(fileSink), w: w, id: id, role: spool, pace: pace}
	return &result{out.(stream.SpoolTap), &tap{w, id, r, pace, w.gapOf(r.Nodes)}}, made, nil
}

// sort is the program of a whole role. It prints a line for each line that it reads, in the order of their records.
func (w *Workload) sort(ctx context.Context, id topology.NodeID, r Role, stdin io.Reader, stdout io.Writer) error {
	text, err := io.ReadAll(stdin)
	if err != nil {
		return err
	}
	type record struct {
		number uint64
		path   string
	}
	var records []record
	for line := range bytes.Lines(text) {
		number, path, err := w.parseLine(bytes.TrimSuffix(line, []byte("\n")))
		if err != nil {
			w.broken(id, r.Name, line)
			continue
		}
		records = append(records, record{number, path + ">" + r.Name})
	}
	slices.SortStableFunc(records, func(a, b record) int { return cmp.Compare(a.number, b.number) })
	for part := range printParts {
		var out []byte
		for _, one := range records[part*len(records)/printParts : (part+1)*len(records)/printParts] {
			out = append(append(out, w.body(one.number, one.path)...), '\n')
		}
		if err := wait.Sleep(ctx, r.Takes/printParts); err != nil {
			return err
		}
		if _, err := stdout.Write(out); err != nil {
			return err
		}
	}
	return nil
}

// result is the tap of what the program printed. Its partition is one of the workload, whose records are the printed lines. So the
// checks of taps hold for it too.
type result struct {
	stream.SpoolTap
	*tap
}

func (t *result) Partitions(ctx context.Context) ([]string, error) { return t.tap.Partitions(ctx) }

func (t *result) Forget(at stream.Position) {
	if len(at) > positionBytes {
		t.SpoolTap.Forget(at[positionBytes:])
	}
}

// Open opens the result of the product. A position is one of the workload, followed by the product's.
func (t *result) Open(ctx context.Context, name string, at stream.Position) (stream.Reader, error) {
	var behind stream.Position
	if at != nil {
		behind = at[positionBytes:]
	}
	lines, err := t.SpoolTap.Open(ctx, "result", behind)
	if err != nil {
		return nil, err
	}
	made, err := t.tap.Open(ctx, name, at)
	if err != nil {
		_ = lines.Close() // nothing was read
		return nil, err
	}
	return &resultReader{made.(*reader), lines}, nil
}

// Again opens the result at its start, if the position belongs to it.
func (t *result) Again(ctx context.Context, name string, at stream.Position) (stream.Reader, error) {
	lines, err := t.SpoolTap.Open(ctx, "result", at[positionBytes:])
	if err == nil {
		err = lines.Close()
	}
	if err != nil {
		return nil, err
	}
	return t.Open(ctx, name, nil)
}

type resultReader struct {
	*reader
	lines stream.Reader
}

// Next reads lines as fast as a tap of the workload does, so that faults meet them.
func (r *resultReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.pace.Wait(ctx); err != nil {
		return stream.Out{}, nil, err
	}
	out, at, err := r.lines.Next(ctx)
	if err != nil && err != io.EOF {
		return out, at, err
	}
	if r.next == 0 { // until now it has waited for the program
		r.p.since = time.Now()
	}
	if _, err := r.await(ctx, nil); err != nil {
		return stream.Out{}, nil, err
	}
	r.note(err == nil)
	if err != nil {
		return out, nil, err
	}
	record, _, err := r.w.parse(out.Body)
	if err != nil {
		r.w.broken(r.id, r.role.Name, out.Body)
	}
	out.Header = r.w.header(record)
	return out, append(r.p.position(r.next), at...), nil
}

func (r *resultReader) Done(at stream.Position, err error) {
	r.reader.Done(at, err)
	r.lines.Done(at[positionBytes:], err)
}

func (r *resultReader) Close() error { return r.lines.Close() }
