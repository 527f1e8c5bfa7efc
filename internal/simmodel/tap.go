package simmodel

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/kinds"
	"weir/sim/check"
	"weir/stream"
)

// readEvery is the time between two bursts of a tap. They come half of it before each whole second, so a fault then meets their records.
const readEvery = 200 * time.Millisecond

// A recovery says what becomes of the unacked records of a tap whose node dies.
type recovery int

const (
	resumes recovery = iota // The tap reads them again.
	retries                 // A client sends them again, to any node of the role.
	forgets                 // They are lost.
)

var tapTexts = [...]string{
	resumes: "a tap that resumes at its checkpoint",
	retries: "a tap whose client retries what was not acked",
	forgets: "a tap that cannot read a line again",
}

func recoveryOf(tap *kinds.Tap) recovery {
	switch t := kinds.TapTraits(tap); {
	case t.Resumes:
		return resumes
	case t.Listens, t.Unserved:
		return retries
	}
	return forgets
}

// An input is a partition of a tap: its sample, over and over. The Run's mu guards the fields below the blank line.
type input struct {
	number    int // from 1
	role      string
	partition string
	node      string // that alone sees it; "" = all nodes of the role do
	recovery  recovery
	sample    []stream.Out
	numbered  bool
	gap       time.Duration // between lines
	burst     int           // lines
	block     int           // lines of a record

	acked  []bool // by record
	next   int    // All records before it were read.
	opens  uint64
	client *reader // It gets the records of a client that retries.
}

// readersOf returns the node of each input of a role, or "" for an input that all its nodes see.
func (p *Pipeline) readersOf(role string, l Load) []string {
	switch r := p.File.Roles[role]; {
	case len(p.samples[role]) == 0:
		return nil
	case recoveryOf(r.Tap) == retries:
		return []string{""}
	case r.Shared:
		return make([]string, r.Nodes)
	}
	return l.Nodes[role]
}

// inputs divides a load among the taps.
func (p *Pipeline) inputs(l Load) (all []*input) {
	for _, role := range p.roles() {
		for i, node := range p.readersOf(role, l) {
			all = append(all, &input{
				number: len(all) + 1, role: role, partition: fmt.Sprintf("%s/%d", role, i+1), node: node,
				recovery: recoveryOf(p.File.Roles[role].Tap), sample: p.samples[role], numbered: p.File.Numbers(role), block: 1,
			})
		}
	}
	for _, in := range all {
		in.gap = time.Second * time.Duration(len(all)) / time.Duration(l.Rate)
		in.burst = max(int(readEvery/in.gap), 1)
		if p.File.Roles[in.role].Records == "block" {
			longest := slices.MaxFunc(in.sample, func(a, b stream.Out) int { return len(a.Body) - len(b.Body) })
			room := cmp.Or(p.File.Pipeline.RecordMax, stream.RecordBytesMax) / 2 // A program may print more than it reads.
			in.block = max(min(in.burst, room/(len(longest.Body)+1)), 1)
		}
		in.acked = make([]bool, max(int(l.Length/in.gap)/in.block, 1))
	}
	return all
}

// firstLine returns the number that the history has for the first line of a record.
func (in *input) firstLine(record int) uint64 {
	return uint64(in.number-1)<<check.RecordBits | uint64(record*in.block)
}

// record returns the nth record.
func (in *input) record(n int) stream.Out {
	if in.block == 1 {
		return in.sample[n%len(in.sample)]
	}
	var out stream.Out
	for i := range in.block {
		out.Body = append(append(out.Body, in.sample[(n*in.block+i)%len(in.sample)].Body...), '\n')
	}
	out.Body = out.Body[:len(out.Body)-1]
	if in.numbered {
		out.Header = map[string]string{stream.HeaderAt: strconv.Itoa(n*in.block + 1)}
	}
	return out
}

// tap is a modelled tap on one node.
type tap struct{ seat }

func (t *tap) Shared() bool { return t.run.p.File.Roles[t.role].Shared }

func (t *tap) Replayable() bool { return recoveryOf(t.run.p.File.Roles[t.role].Tap) == resumes }

// Partitions names the inputs that the node sees, or else an empty one. The undisturbed run has each tap on one node.
func (t *tap) Partitions(context.Context) (names []string, err error) {
	for _, in := range t.run.inputs {
		if in.role == t.role && (in.node == "" || in.node == t.life.name || t.run.cfg.Reference == nil) {
			names = append(names, in.partition)
		}
	}
	if names == nil {
		names = []string{t.role + "/empty"}
	}
	return names, nil
}

func (t *tap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	t.run.mu.Lock()
	defer t.run.mu.Unlock()
	r := &reader{seat: t.seat, in: new(input)}
	if i := slices.IndexFunc(t.run.inputs, func(in *input) bool { return in.partition == partition }); i >= 0 {
		r.in = t.run.inputs[i]
	}
	switch {
	case r.in.recovery == forgets:
		r.next = r.in.next
	case r.in.recovery == resumes && len(at) > 0:
		r.next = int(binary.BigEndian.Uint64(at))
	}
	r.in.opens++
	r.opens = r.in.opens
	t.life.readers[partition] = r
	return r, nil
}

// Again opens an input at its start. It is never replaced.
func (t *tap) Again(ctx context.Context, partition string, _ stream.Position) (stream.Reader, error) {
	return t.Open(ctx, partition, nil)
}

// reader reads an input. The Run's mu guards the fields below the blank line.
type reader struct {
	seat
	in    *input
	opens uint64

	next   int
	given  []int // the records that it has read, in order
	closed bool
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		if err := r.pace.Wait(ctx); err != nil {
			return stream.Out{}, nil, err
		}
		n, pause, err := r.take()
		if err == nil && pause == 0 {
			r.noteLines(check.EventRead, n)
			return r.in.record(n), binary.BigEndian.AppendUint64(nil, uint64(n+1)), nil
		}
		if err == nil {
			err = wait.Sleep(ctx, pause)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// take returns the next record, or how long to wait before asking again, or io.EOF.
func (r *reader) take() (record int, pause time.Duration, err error) {
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	in := r.in
	if in.recovery == retries {
		for r.next < len(in.acked) && in.acked[r.next] {
			r.next++
		}
	}
	switch {
	case r.life.ended:
		return 0, readEvery, nil
	case r.next >= len(in.acked):
		return 0, 0, io.EOF
	case in.recovery == retries && !r.hasClientLocked():
		return 0, readEvery, nil
	}
	due := (time.Duration(r.next*in.block) * in.gap).Round(time.Millisecond).Truncate(readEvery) + readEvery/2
	if pause = due - time.Since(r.run.began); pause > 0 {
		return 0, pause, nil
	}
	r.given = append(r.given, r.next)
	r.next++
	in.next = max(in.next, r.next)
	return r.next - 1, 0, nil
}

// hasClientLocked reports whether the client sends to this reader. It prefers the nodes that the scenario has given the role, and
// stays with one until that ends.
func (r *reader) hasClientLocked() bool {
	if c := r.in.client; c != nil && !c.closed && !c.life.ended {
		return c == r
	}
	preferred := func(l *life) bool { return !l.ended && slices.Contains(r.run.cfg.Nodes[r.role], l.name) }
	if preferred(r.life) || !slices.ContainsFunc(r.run.lives, preferred) {
		r.in.client = r
	}
	return r.in.client == r
}

func (r *reader) Done(at stream.Position, _ error) {
	n := int(binary.BigEndian.Uint64(at)) - 1
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	if r.life.ended {
		return
	}
	r.noteLines(check.EventAcked, n)
	if !r.in.acked[n] {
		r.in.acked[n] = true
		r.run.acked += uint64(r.in.block)
		r.run.progress = time.Now()
	}
}

// noteLines adds an event for each line of a record to the history.
func (r *reader) noteLines(kind check.EventKind, record int) {
	for i := range uint64(r.in.block) {
		r.run.cfg.History.Add(check.Event{Kind: kind, Node: r.life.id, Record: r.in.firstLine(record) + i, N: r.opens, Text: r.in.partition})
	}
}

func (r *reader) Close() error {
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	r.closed = true
	return nil
}
