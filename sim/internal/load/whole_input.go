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
	"weir/internal/fault"
	"weir/internal/whole"
	"weir/stream"
	"weir/topology"
)

// outputWrites is the number of writes into which the simulated program splits its output, so that a fault can strike
// between two of them.
const outputWrites = 8

// newWholeInputRole builds a simulated whole-input role (mode: whole) from weir's real implementation. Such a role has
// two halves: a sink that spools all input, and a tap that reads the output of a program run over the spool. Both keep
// their files in dir. The program is simulated by sortProgram. faults is this node's fault injector, whose type is named
// Pace because a scenario uses it to stall, slow down or break the node's work.
func (w *Workload) newWholeInputRole(r Role, id topology.NodeID, mount *fault.Mount, dir string, faults *Pace) (stream.Tap, stream.Sink, error) {
	outputTap, spoolSink, err := whole.New(whole.Config{
		Dir: filepath.Join(dir, "whole", r.Name), Node: string(id), Every: r.Every, Attempts: maxAttempts, // the program runs once per r.Every, if set
		Disk: mount.System(), // real files, which cannot grow while the simulated disk is full
		// Print takes the place of an external program: it is a function that reads the input and prints the result.
		Print: func(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
			return faults.Work(ctx, func() error { return w.sortProgram(ctx, id, r, stdin, stdout) })
		},
	})
	if err != nil {
		return nil, nil, err
	}
	spoolRole := r
	spoolRole.Takes = 0 // the simulated processing time applies to the program, and not to spool writes
	// A checkedSink wraps the real sink, to apply the faults and to report its writes to the history.
	checked := &checkedSink{fileSink: spoolSink.(fileSink), w: w, id: id, role: spoolRole, faults: faults}
	// Each of the role's nodes has one partition, and emits its lines at an equal share of the workload's rate.
	return &programOutputTap{outputTap.(stream.SpoolTap),
		&generatorTap{w, id, r, faults, w.intervalFor(r.Nodes)}}, checked, nil
}

// sortProgram is the program of a whole-input role. It prints one line for each input line, sorted by record number.
// A line holds that number and its path, which lists the roles that the record has passed, as in "source>work".
func (w *Workload) sortProgram(ctx context.Context, id topology.NodeID, r Role, stdin io.Reader, stdout io.Writer) error {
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
			w.reportCorrupt(id, r.Name, line)
			continue
		}
		records = append(records, record{number, path + ">" + r.Name})
	}
	slices.SortStableFunc(records, func(a, b record) int { return cmp.Compare(a.number, b.number) })
	for part := range outputWrites {
		var out []byte
		for _, rec := range records[part*len(records)/outputWrites : (part+1)*len(records)/outputWrites] {
			out = append(append(out, w.makeBody(rec.number, rec.path)...), '\n')
		}
		if err := wait.Sleep(ctx, r.Takes/outputWrites); err != nil {
			return err
		}
		if _, err := stdout.Write(out); err != nil {
			return err
		}
	}
	return nil
}

// programOutputTap is the tap half of a whole-input role. It reads the program's output from weir's real SpoolTap.
//
// The checkers verify a tap by the openings, reads and acks in the history, but only the simulated tap (generatorTap)
// reports those. programOutputTap therefore also opens a partition of a generatorTap, called the mirror, and reports each
// line of output as one record of the mirror.
//
// The first positionBytes bytes of its positions are a position in the mirror. The rest is a position of the SpoolTap.
type programOutputTap struct {
	stream.SpoolTap
	*generatorTap
}

func (t *programOutputTap) Partitions(ctx context.Context) ([]string, error) {
	return t.generatorTap.Partitions(ctx)
}

// Forget tells the SpoolTap that no position before pos will be opened again.
func (t *programOutputTap) Forget(pos stream.Position) {
	if len(pos) > positionBytes {
		t.SpoolTap.Forget(pos[positionBytes:])
	}
}

// Open opens both the program's output and the simulated partition that mirrors it.
func (t *programOutputTap) Open(ctx context.Context, name string, pos stream.Position) (stream.Reader, error) {
	var spoolPos stream.Position
	if pos != nil {
		spoolPos = pos[positionBytes:]
	}
	lines, err := t.SpoolTap.Open(ctx, "result", spoolPos) // "result" is the SpoolTap's name for its partition
	if err != nil {
		return nil, err
	}
	mirror, err := t.generatorTap.Open(ctx, name, pos)
	if err != nil {
		_ = lines.Close() // nothing was read
		return nil, err
	}
	return &programOutputReader{mirror.(*partitionReader), lines}, nil
}

// Again opens the output again from its start, so that weir can compare it with what was read before and tell whether
// it has been replaced. It fails unless pos belongs to this output.
func (t *programOutputTap) Again(ctx context.Context, name string, pos stream.Position) (stream.Reader, error) {
	lines, err := t.SpoolTap.Open(ctx, "result", pos[positionBytes:])
	if err == nil {
		err = lines.Close()
	}
	if err != nil {
		return nil, err
	}
	return t.Open(ctx, name, nil)
}

// programOutputReader is the reader of a programOutputTap.
type programOutputReader struct {
	// partitionReader reads the mirror. It provides the fields p (the partition), w (the workload) and next (the number
	// of the next record).
	*partitionReader
	lines stream.Reader // the real reader of the program's output
}

// Next returns the next line of output. It delivers the lines at the rate of a simulated tap, so that faults can strike
// while they are in flight.
func (r *programOutputReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.faults.Wait(ctx); err != nil {
		return stream.Out{}, nil, err
	}
	out, spoolPos, err := r.lines.Next(ctx)
	if err != nil && err != io.EOF {
		return out, spoolPos, err
	}
	// A simulated tap spaces its records evenly from the partition's start time. Start that schedule only now, or the time
	// spent waiting for the program would make the lines overdue, and they would all be sent in a burst.
	if r.next == 0 {
		r.w.mu.Lock()
		r.p.startedAt = time.Now()
		r.w.mu.Unlock()
	}
	// Passing no stop channel means that the lines keep their rate even after the workload has been stopped.
	if _, err := r.sleepUntilDue(ctx, nil); err != nil {
		return stream.Out{}, nil, err
	}
	r.advanceAndReport(err == nil) // false reports the end of the output
	if err != nil {
		return out, nil, err
	}
	recordNumber, _, err := r.w.parseBody(out.Body)
	if err != nil {
		r.w.reportCorrupt(r.id, r.role.Name, out.Body)
	}
	out.Header = r.w.makeHeader(recordNumber)
	return out, append(r.p.position(r.next), spoolPos...), nil
}

func (r *programOutputReader) Done(pos stream.Position, err error) {
	r.partitionReader.Done(pos, err)
	r.lines.Done(pos[positionBytes:], err)
}

func (r *programOutputReader) Close() error { return r.lines.Close() }
