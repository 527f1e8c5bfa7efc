package load

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// partition is a simulated input: a sequence of numbered records that become available ("due") at a fixed rate. It
// belongs to the Workload, which provides the taps, handlers and sinks of all nodes in a simulation. Like a real file or
// topic, a partition therefore outlives the nodes that read it.
//
// A partition may be opened many times, for example after restarts. An "opening" is one call of the tap's Open together
// with the reader that it returns. Openings are numbered from 1. Workload.mu protects the fields, except name
// and index, which never change.
type partition struct {
	name      string
	index     uint64    // unique among all partitions of the simulation, including replaced ones
	startedAt time.Time // when it was first opened; record n is due n intervals later
	openCount uint64
	// replaced is set once a scenario has swapped the input for another. The next opening without a position then creates
	// a new partition of the same name.
	replaced       bool
	ended          bool      // the latest opening has read all records
	acked          recordSet // records acked to any opening
	ackedSinceOpen recordSet // records acked to the latest opening
	startOffset    uint64    // offset at which the latest opening started
	readEnd        uint64    // offset after the last record read
	lastAckAt      time.Time
}

// isFinished reports whether the latest opening has read the partition to its end, and received all acks.
func (p *partition) isFinished() bool {
	return p.ended && p.ackedSinceOpen.count+p.startOffset >= p.readEnd
}

// recordSet is a set of record offsets within one partition.
type recordSet struct {
	has   []bool
	count uint64
}

func (s *recordSet) add(n uint64) {
	for uint64(len(s.has)) <= n {
		s.has = append(s.has, false)
	}
	if !s.has[n] {
		s.has[n] = true
		s.count++
	}
}

func (s *recordSet) firstMissing() (n uint64) {
	for n < uint64(len(s.has)) && s.has[n] {
		n++
	}
	return n
}

// recordNumber returns the number that identifies the record at offset n among the records of all partitions.
func (p *partition) recordNumber(n uint64) uint64 { return p.index<<check.RecordBits | n }

// position encodes the position before the record at offset n: the partition's index, followed by n.
func (p *partition) position(n uint64) stream.Position {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.index), n)
}

// positionBytes is the length of an encoded position.
const positionBytes = 16

// decodePosition returns the partition index and the record offset in a position.
func decodePosition(pos stream.Position) (index, n uint64) {
	return binary.BigEndian.Uint64(pos), binary.BigEndian.Uint64(pos[8:])
}

// generatorTap is the stream.Tap of a simulated tap role on one node. It generates the records of its partitions, and
// reports each opening, read and ack to the history.
type generatorTap struct {
	w        *Workload
	id       topology.NodeID
	role     Role
	faults   *Pace         // the node's fault injector, which can stall the tap
	interval time.Duration // between records of one partition
}

// Shared reports whether all nodes of the role see the same partitions.
func (t *generatorTap) Shared() bool { return t.role.Shared }

// Replayable reports whether records can be read again. A role with Live set simulates input that can be read only once,
// such as a pipe.
func (t *generatorTap) Replayable() bool { return !t.role.Live }

// Partitions returns names of the form TAP/NODE, or TAP/shared for shared partitions. If there are several, each has
// its number appended.
func (t *generatorTap) Partitions(context.Context) (names []string, err error) {
	name := t.role.Name + "/" + check.NameOf(t.id)
	if t.role.Shared {
		name = t.role.Name + "/shared"
	}
	if t.role.Partitions <= 1 {
		return []string{name}, nil
	}
	for i := range t.role.Partitions {
		names = append(names, fmt.Sprintf("%s/%d", name, i+1))
	}
	return names, nil
}

func (t *generatorTap) Open(_ context.Context, name string, pos stream.Position) (stream.Reader, error) {
	p, opening, startOffset, err := t.w.openPartition(name, t.role.Live, pos)
	if err != nil {
		return nil, err
	}
	r := &partitionReader{generatorTap: t, p: p, opening: opening, next: startOffset, openedAt: time.Now()}
	// In a tap's events, Text is the partition and N the number of the opening.
	t.w.history.Add(check.Event{Kind: check.EventOpened, Node: t.id, Text: name, Record: p.recordNumber(r.next), N: r.opening})
	return r, nil
}

// Again implements stream.Comparer: it reopens a partition at its start, so that weir can check whether the input is
// still the one from which pos was read. If the input has been replaced, Again fails with stream.ErrReset.
func (t *generatorTap) Again(ctx context.Context, name string, pos stream.Position) (stream.Reader, error) {
	index, _ := decodePosition(pos)
	return t.Open(ctx, name, (&partition{index: index}).position(0))
}

// openPartition starts a new opening of a partition, which it creates if necessary, and returns the number of that
// opening and the offset to read from. A live tap is one that cannot read a record twice, so it always continues after
// the last record read.
func (w *Workload) openPartition(name string, live bool, pos stream.Position) (p *partition, opening, startOffset uint64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p = w.partitions[name]
	if p == nil || p.replaced && pos == nil {
		p = &partition{name: name, index: w.numPartitions, startedAt: time.Now()}
		w.partitions[name] = p
		w.numPartitions++
	}
	if pos != nil {
		var index uint64
		if index, startOffset = decodePosition(pos); p.replaced || index != p.index {
			return nil, 0, 0, fmt.Errorf("%w: another input has the name %s", stream.ErrReset, name)
		}
	}
	if live {
		startOffset = p.readEnd
	}
	p.openCount++
	p.ended = false
	p.startOffset = startOffset
	p.readEnd = startOffset
	p.ackedSinceOpen = recordSet{}
	return p, p.openCount, startOffset, nil
}

// Replace replaces the inputs of a tap on the named node, as if its files had been swapped for others. This takes
// effect when the tap next opens them. Replace does nothing if the role is not a tap.
func (w *Workload) Replace(role, nodeName string) {
	t := &generatorTap{w: w, id: topology.NodeID(nodeName), role: w.roles[role]}
	if t.role.Kind != topology.KindTap {
		return
	}
	names, _ := t.Partitions(context.Background()) // it never fails
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range names {
		if p := w.partitions[name]; p != nil {
			p.replaced = true
		}
	}
}

// waitNext waits until the next record is due. It returns false if the input ends before that record.
func (r *partitionReader) waitNext(ctx context.Context) (bool, error) {
	// If a cron schedule starts the pipeline's runs, each run reads only the records that were due when it opened the partition.
	if r.w.isScheduled() && r.nextDueAt().After(r.openedAt) {
		return false, nil
	}
	dueAt, err := r.sleepUntilDue(ctx, r.w.stopped)
	if err != nil {
		return false, err
	}
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return r.w.inCurrentRunLocked(dueAt), nil
}

// nextDueAt returns when the reader's next record is due.
func (r *partitionReader) nextDueAt() time.Time {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return r.w.dueAtLocked(r.p, r.next, r.interval)
}

// dueAtLocked returns when the record at offset n is due. Records become due in bursts, which is achieved by
// rounding the time down to a multiple of w.burstInterval. The caller must hold w.mu.
func (w *Workload) dueAtLocked(p *partition, n uint64, interval time.Duration) time.Time {
	return p.startedAt.Add((time.Duration(n) * interval).Truncate(w.burstInterval))
}

// inCurrentRunLocked reports whether a record that is due at dueAt belongs to the input of the pipeline's current run. A
// simulation may run the pipeline several times. The caller must hold w.mu.
func (w *Workload) inCurrentRunLocked(dueAt time.Time) bool {
	// stoppedAt is when the scenario ended the input for good. inputEndAt is when it ended the input of the current run,
	// leaving later records to the next run. Each is zero if that has not happened.
	return (w.stoppedAt.IsZero() || !dueAt.After(w.stoppedAt)) && (w.inputEndAt.IsZero() || !dueAt.After(w.inputEndAt))
}

// sleepUntilDue sleeps until the next record is due, the input has ended for good (stopped is closed), or ctx is done. It
// returns the due time.
func (r *partitionReader) sleepUntilDue(ctx context.Context, stopped <-chan struct{}) (dueAt time.Time, err error) {
	dueAt = r.nextDueAt()
	if wait := time.Until(dueAt); wait > 0 {
		select {
		case <-time.After(wait):
		case <-stopped:
		case <-ctx.Done():
		}
	}
	return dueAt, context.Cause(ctx)
}

// advanceAndReport moves the reader past its next record, reports the read to the history, and returns the record's
// number. If exists is false, the input has ended before that record, so it only reports the end.
func (r *partitionReader) advanceAndReport(exists bool) (number uint64) {
	number = r.p.recordNumber(r.next)
	r.w.trackRead(r.p, r.opening, r.next, exists)
	if !exists {
		r.w.history.Add(check.Event{Kind: check.EventReadAll, Node: r.id, Record: number, N: r.opening})
		return number
	}
	r.next++
	r.w.history.Add(check.Event{Kind: check.EventRead, Node: r.id, Record: number, N: r.opening, Text: r.p.name})
	return number
}

// trackRead updates the partition after the given opening has read the record at offset n, or found the end there.
func (w *Workload) trackRead(p *partition, opening, n uint64, exists bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.openCount == opening { // no other reader has opened the partition since
		p.ended = !exists
		p.readEnd = max(p.readEnd, n)
	}
	if exists {
		w.lastReadAt = time.Now()
		if p.openCount == opening {
			p.readEnd = n + 1
		}
	}
}

// trackAck updates the partition after the given opening has received the ack for the record at offset n.
func (w *Workload) trackAck(p *partition, opening, n uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.acked.add(n)
	p.lastAckAt = time.Now()
	if p.openCount == opening {
		p.ackedSinceOpen.add(n)
	}
}

// partitionReader is the stream.Reader for one opening of a partition. Due times count from the partition's first
// opening, so a tap that restarts late catches up on all records that it has missed.
type partitionReader struct {
	*generatorTap
	p        *partition
	opening  uint64 // the number of this opening
	next     uint64 // offset of the next record
	openedAt time.Time
}

func (r *partitionReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.faults.Wait(ctx); err != nil {
		return stream.Out{}, nil, err
	}
	exists, err := r.waitNext(ctx)
	if err != nil {
		return stream.Out{}, nil, err
	}
	number := r.advanceAndReport(exists)
	if !exists {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{Body: r.w.makeBody(number, check.TapOf(r.p.name)), Header: r.w.makeHeader(number)}, r.p.position(r.next), nil
}

// Done reports the ack of the record before pos to the history.
func (r *partitionReader) Done(pos stream.Position, _ error) {
	_, n := decodePosition(pos)
	r.w.history.Add(check.Event{Kind: check.EventAcked, Node: r.id, Record: r.p.recordNumber(n - 1), N: r.opening, Text: r.p.name})
	r.w.trackAck(r.p, r.opening, n-1)
}

func (r *partitionReader) Close() error { return nil }
