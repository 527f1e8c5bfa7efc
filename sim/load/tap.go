package load

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// partition is what a tap reads. It outlives the tap. The workload's mu guards it.
type partition struct {
	name     string
	index    uint64
	since    time.Time // when it was first opened; record n is due n gaps later
	opens    uint64
	replaced bool      // the next opening makes another input of this name
	ended    bool      // all records were read
	acked    recordSet // records, by any opening
	again    recordSet // records, by the last opening
	first    uint64    // record that the last opening began with
	read     uint64    // one more than the last record read
}

// recordSet is a set of the records of one partition.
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

// number returns the number of the partition's nth record among the records of all partitions.
func (p *partition) number(n uint64) uint64 { return p.index<<check.RecordBits | n }

// position returns the position before the partition's nth record.
func (p *partition) position(n uint64) stream.Position {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.index), n)
}

// positionBytes is the length of a position.
const positionBytes = 16

// readPosition returns the partition and the record of a position.
func readPosition(at stream.Position) (index, n uint64) {
	return binary.BigEndian.Uint64(at), binary.BigEndian.Uint64(at[8:])
}

// tap is a tap as one node has it.
type tap struct {
	w    *Workload
	id   topology.NodeID
	role Role
	pace *Pace
	gap  time.Duration // between records of one partition
}

// Shared reports whether all nodes of the role see the same partitions.
func (t *tap) Shared() bool { return t.role.Shared }

// Replayable reports whether what was read can be read again.
func (t *tap) Replayable() bool { return !t.role.Live }

// Partitions returns names made of the tap's name and the node's name. Shared partitions have only the tap's name.
func (t *tap) Partitions(context.Context) (names []string, err error) {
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

func (t *tap) Open(_ context.Context, name string, at stream.Position) (stream.Reader, error) {
	p, first, err := t.w.open(name, t.role.Live, at)
	if err != nil {
		return nil, err
	}
	r := &reader{tap: t, p: p, opens: p.opens, next: first, opened: time.Now()}
	t.w.history.Add(check.Event{Kind: check.EventOpened, Node: t.id, Text: name, Record: p.number(r.next), N: r.opens})
	return r, nil
}

// Again opens a partition at its start, if the position belongs to this input.
func (t *tap) Again(ctx context.Context, name string, at stream.Position) (stream.Reader, error) {
	index, _ := readPosition(at)
	return t.Open(ctx, name, (&partition{index: index}).position(0))
}

// open starts to read a partition.
func (w *Workload) open(name string, live bool, at stream.Position) (p *partition, first uint64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p = w.partitions[name]
	if p == nil || p.replaced && at == nil {
		p = &partition{name: name, index: w.inputs, since: time.Now()}
		w.partitions[name] = p
		w.inputs++
	}
	if at != nil {
		var index uint64
		if index, first = readPosition(at); p.replaced || index != p.index {
			return nil, 0, fmt.Errorf("%w: another input has the name %s", stream.ErrReset, name)
		}
	}
	if live {
		first = p.read
	}
	p.opens++
	p.ended = false
	p.first = first
	p.read = first
	p.again = recordSet{}
	return p, first, nil
}

// Replace gives the tap of a node other inputs, from its next start on. A role that is no tap reads nothing.
func (w *Workload) Replace(role, name string) {
	t := &tap{w: w, id: topology.NodeID(name), role: w.roles[role]}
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

// due waits until the next record is due. It returns false if the record is due after the end.
func (r *reader) due(ctx context.Context) (bool, error) {
	if r.w.scheduled() && r.w.dueAt(r.p, r.next, r.gap).After(r.opened) {
		return false, nil
	}
	at, err := r.await(ctx, r.w.stopped)
	if err != nil {
		return false, err
	}
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	return r.w.hasLocked(at), nil
}

// dueAt returns when the nth record of a partition is due.
func (w *Workload) dueAt(p *partition, n uint64, gap time.Duration) time.Time {
	return p.since.Add((time.Duration(n) * gap).Truncate(w.every))
}

// hasLocked reports whether the input of this run has the records that are due at a time.
func (w *Workload) hasLocked(at time.Time) bool {
	return (w.end.IsZero() || !at.After(w.end)) && (w.cut.IsZero() || !at.After(w.cut))
}

// await waits for the time of the next record, or until stopped is closed.
func (r *reader) await(ctx context.Context, stopped <-chan struct{}) (at time.Time, err error) {
	at = r.w.dueAt(r.p, r.next, r.gap)
	if wait := time.Until(at); wait > 0 {
		select {
		case <-time.After(wait):
		case <-stopped:
		case <-ctx.Done():
		}
	}
	return at, context.Cause(ctx)
}

// note notes that the next record was read, or that there is none, and returns the record's number.
func (r *reader) note(there bool) (number uint64) {
	number = r.p.number(r.next)
	r.w.read(r.p, r.opens, r.next, there)
	if !there {
		r.w.history.Add(check.Event{Kind: check.EventReadAll, Node: r.id, Record: number, N: r.opens})
		return number
	}
	r.next++
	r.w.history.Add(check.Event{Kind: check.EventRead, Node: r.id, Record: number, N: r.opens, Text: r.p.name})
	return number
}

// read notes whether record n is there, for the reader with that opening.
func (w *Workload) read(p *partition, opens, n uint64, there bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.opens == opens { // no other reader has opened it since
		p.ended = !there
		p.read = max(p.read, n)
	}
	if there {
		w.last = time.Now()
		if p.opens == opens {
			p.read = n + 1
		}
	}
}

// ack notes the ack of record n, for the reader with that opening.
func (w *Workload) ack(p *partition, opens, n uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.acked.add(n)
	if p.opens == opens {
		p.again.add(n)
	}
}

// reader reads a partition. Record n is due n gaps after the partition was first opened, so that a tap that starts
// late finds all records that it missed.
type reader struct {
	*tap
	p      *partition
	opens  uint64
	next   uint64
	opened time.Time
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.pace.Wait(ctx); err != nil {
		return stream.Out{}, nil, err
	}
	there, err := r.due(ctx)
	if err != nil {
		return stream.Out{}, nil, err
	}
	number := r.note(there)
	if !there {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{Body: r.w.body(number, check.TapOf(r.p.name)), Header: r.w.header(number)}, r.p.position(r.next), nil
}

func (r *reader) Done(at stream.Position, _ error) {
	_, n := readPosition(at)
	r.w.history.Add(check.Event{Kind: check.EventAcked, Node: r.id, Record: r.p.number(n - 1), N: r.opens, Text: r.p.name})
	r.w.ack(r.p, r.opens, n-1)
}

func (r *reader) Close() error { return nil }
