package load

import (
	"context"
	"time"

	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// This file simulates running a pipeline again over input that has grown. The Workload holds the simulated inputs of
// all taps. Each record of a simulated partition becomes available ("due") at a fixed time. EndInput ends the input of
// the current run, and Append hands the records that are due later to the next run. Under a cron schedule the inputs
// grow all the time, and a tap reads the records that are due when it opens a partition.

// EndInput ends the input of the current run: its taps read only the records that are already due.
func (w *Workload) EndInput() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inputEndAt = time.Now()
}

// Append extends the inputs by the records that have become due since EndInput. No tap may be reading.
func (w *Workload) Append() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inputEndAt = time.Time{}
	grown := false
	for _, p := range w.partitions {
		// The list of partitions includes the outputs of whole-input roles, which are read like a tap's input. check.TapOf
		// returns the role that reads a partition, of either kind. A tap's partition has grown if its first unread record, at
		// the offset readEnd, now belongs to the input.
		if w.roles[check.TapOf(p.name)].Kind == topology.KindTap && w.inCurrentRunLocked(w.dueAtLocked(p, p.readEnd, w.recordInterval)) {
			p.ended, grown = false, true
			w.history.Add(check.Event{Kind: check.EventAppended, Record: p.recordNumber(p.readEnd), Text: p.name})
		}
	}
	for _, p := range w.partitions {
		if grown && w.roles[check.TapOf(p.name)].Kind == topology.KindWhole {
			p.ended = false // the whole-input role will have more output
		}
	}
}

// isScheduled reports whether the pipeline has a cron schedule that starts runs, outside of which the taps do not read.
// A cron schedule can also be set up to submit a job each time. It then starts no runs, and isScheduled is false.
func (w *Workload) isScheduled() bool { return w.pipeline.Schedule.Reads() }

// Undelivered returns the name of a partition with an unacked record that was due before the given time, or "".
func (w *Workload) Undelivered(before time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.partitions {
		// A partition is replaced once a scenario has swapped its input for a different one.
		if p.replaced || w.roles[check.TapOf(p.name)].Kind != topology.KindTap {
			continue
		}
		if due := w.dueAtLocked(p, p.acked.firstMissing(), w.recordInterval); due.Before(before) && w.inCurrentRunLocked(due) {
			return p.name
		}
	}
	return ""
}

// incrementalTap is a tap with which each run of the pipeline continues where the previous one ended. It wraps
// generatorTap, which generates the simulated records, and its exported methods implement stream.RereadTap.
//
// Its read history is the position after the last record of the earlier runs. A position holds a record offset and
// partition.index, the unique number of the input. When a scenario replaces the input, the new one gets another number.
type incrementalTap struct {
	*generatorTap
	readHistory []byte
}

// SkipHistory returns a tap that skips the records that the given read history covers.
func (t incrementalTap) SkipHistory(readHistory []byte) stream.Tap {
	return incrementalTap{t.generatorTap, readHistory}
}

// Input returns nothing. For a real tap it describes the files of a partition, but a simulated partition has none.
func (t incrementalTap) Input(string) stream.Input { return stream.Input{} }

// resumePosition returns the partition and the position at which a new generation starts, according to a read history.
// It returns nil for both if the history is empty or belongs to an input that has been replaced.
func (t incrementalTap) resumePosition(name string, readHistory []byte) (p *partition, pos stream.Position) {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	if p = t.w.partitions[name]; p == nil || p.replaced || len(readHistory) == 0 {
		return nil, nil
	}
	if inputNumber, _ := decodePosition(readHistory); inputNumber != p.index {
		return nil, nil
	}
	return p, readHistory
}

// Unread reports whether the partition may have records that the read history does not cover.
func (t incrementalTap) Unread(_ context.Context, name string, readHistory []byte) (bool, error) {
	p, pos := t.resumePosition(name, readHistory)
	if p == nil {
		return true, nil
	}
	_, next := decodePosition(pos)
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	due := t.w.dueAtLocked(p, next, t.interval)
	if t.w.isScheduled() && due.After(time.Now()) {
		return false, nil
	}
	return t.w.inCurrentRunLocked(due), nil
}

// ReadHistory returns the read history after reading up to pos.
func (t incrementalTap) ReadHistory(_ context.Context, _ string, readHistory []byte, pos stream.Position) ([]byte, error) {
	if len(pos) == 0 {
		return readHistory, nil
	}
	return pos, nil
}

// Open opens a partition at pos, or at the end of the read history if pos is nil.
func (t incrementalTap) Open(ctx context.Context, name string, pos stream.Position) (stream.Reader, error) {
	if pos == nil {
		_, pos = t.resumePosition(name, t.readHistory)
	}
	r, err := t.generatorTap.Open(ctx, name, pos)
	if err != nil {
		return nil, err
	}
	return historyReader{r.(*partitionReader), t.readHistory}, nil
}

// Again reopens a partition at the first record of the generation, and verifies that the input has not been replaced.
// firstRecordEnd is the position that followed that record when it was read before. Again fails with stream.ErrReset
// if that position has the number of another input.
func (t incrementalTap) Again(ctx context.Context, name string, firstRecordEnd stream.Position) (stream.Reader, error) {
	inputNumber, next := decodePosition(firstRecordEnd)
	return t.Open(ctx, name, (&partition{index: inputNumber}).position(next-1))
}

// historyReader is the reader of an incrementalTap. It implements stream.HistoryReader.
type historyReader struct {
	*partitionReader
	readHistory []byte
}

// ReadHistory returns the read history. The history advances only once the partition is read to its end and fully acked.
func (r historyReader) ReadHistory(_ context.Context, _ stream.Position, allAcked bool) ([]byte, error) {
	if allAcked {
		return r.p.position(r.next), nil
	}
	return r.readHistory, nil
}
