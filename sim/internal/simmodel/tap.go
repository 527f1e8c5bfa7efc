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
	"weir/sim/internal/check"
	"weir/stream"
)

// burstInterval is the time between two bursts of reads by a tap. The bursts come at 0.1 s, 0.3 s and so on. A fault that
// a scenario schedules for a full second thus comes shortly after a burst, and hits records in flight.
const burstInterval = 200 * time.Millisecond

// A recoveryMode says what happens to a tap's unacked records when its node dies.
type recoveryMode int

const (
	recoverByResume recoveryMode = iota // the tap reads them again from its checkpoint
	recoverByRetry                      // a client sends them again, to any node of the role
	noRecovery                          // the records are lost
)

var tapDescriptions = [...]string{
	recoverByResume: "a tap that resumes at its checkpoint",
	recoverByRetry:  "a tap whose client retries what was not acked",
	noRecovery:      "a tap that cannot read a line again",
}

func recoveryModeOf(tap *kinds.Tap) recoveryMode {
	switch t := kinds.TapTraits(tap); {
	case t.Resumes:
		return recoverByResume
	case t.Listens, t.Unserved: // the tap is a server, or clients push its records with "weir put" (Unserved)
		return recoverByRetry
	}
	return noRecovery
}

// An inputPartition is one partition of a modelTap, the simulator's stand-in for a real tap. Its content is the tap's
// sample input, repeated as often as necessary. Run.mu protects the fields below the blank line.
type inputPartition struct {
	number         int // index in Run.inputs, plus 1
	role           string
	name           string
	node           string // the only node that sees the partition; empty if all nodes of the role do
	recovery       recoveryMode
	sample         []stream.Out // the example lines, or files, that stand for the tap's real input
	hasLineNumbers bool         // each block (a record of several lines) has a header with the number of its first line
	lineInterval   time.Duration
	burstLines     int // lines per burst
	blockLines     int // lines per record

	acked        []bool           // whether each record is acked; its length is the number of records in the partition
	next         int              // all records before this index have been read
	openCount    uint64           // how many readers have opened the partition
	clientTarget *partitionReader // with recoverByRetry: the reader to which the client currently sends
}

// partitionNodes returns one entry for each partition of a tap: the name of the only node that sees it, or "" if all
// nodes of the role do. load.Nodes names the nodes of each role at the start of the run.
func (p *Pipeline) partitionNodes(role string, load Load) []string {
	switch r := p.File.Roles[role]; {
	case len(p.samples[role]) == 0:
		return nil
	case recoveryModeOf(r.Tap) == recoverByRetry:
		return []string{""}
	case r.Shared: // all nodes see the same input, which gets as many partitions as the pipeline file gives the role nodes
		return make([]string, r.Nodes)
	}
	return load.Nodes[role]
}

// createInputs creates the partitions of all taps. load.Rate is the total rate in lines per second, which is divided
// evenly among the partitions. load.Length is for how long the input keeps arriving.
func (p *Pipeline) createInputs(load Load) (all []*inputPartition) {
	for _, role := range p.declaredRoles() {
		for i, node := range p.partitionNodes(role, load) {
			all = append(all, &inputPartition{
				number: len(all) + 1, role: role, name: fmt.Sprintf("%s/%d", role, i+1), node: node,
				recovery: recoveryModeOf(p.File.Roles[role].Tap), sample: p.samples[role], hasLineNumbers: p.File.Numbers(role), blockLines: 1,
			})
		}
	}
	for _, in := range all {
		in.lineInterval = time.Second * time.Duration(len(all)) / time.Duration(load.Rate)
		in.burstLines = max(int(burstInterval/in.lineInterval), 1)
		// The tap's framing, which the field Records names, says whether it emits single lines or blocks.
		if p.File.Roles[in.role].Records == "block" {
			longest := slices.MaxFunc(in.sample, func(a, b stream.Out) int { return len(a.Body) - len(b.Body) })
			// Use only half the limit on the size of a record, since a program may emit more than it reads.
			maxBytes := cmp.Or(p.File.Pipeline.RecordMax, stream.RecordBytesMax) / 2
			in.blockLines = max(min(in.burstLines, maxBytes/(len(longest.Body)+1)), 1)
		}
		in.acked = make([]bool, max(int(load.Length/in.lineInterval)/in.blockLines, 1))
	}
	return all
}

// firstLine returns the number by which the run's history identifies the first line of a record. The high bits hold the
// partition, and the low bits the line's index.
func (in *inputPartition) firstLine(record int) uint64 {
	return uint64(in.number-1)<<check.RecordBits | uint64(record*in.blockLines)
}

// abandonedLines counts the unacked lines that the tap could not read again after a restart.
func (in *inputPartition) abandonedLines() (lines uint64) {
	if in.recovery != noRecovery || in.openCount < 2 {
		return 0
	}
	for _, isAcked := range in.acked[:in.next] {
		if !isAcked {
			lines += uint64(in.blockLines)
		}
	}
	return lines
}

// record returns the content of the nth record.
func (in *inputPartition) record(n int) stream.Out {
	if in.blockLines == 1 {
		return in.sample[n%len(in.sample)]
	}
	var out stream.Out
	for i := range in.blockLines {
		out.Body = append(append(out.Body, in.sample[(n*in.blockLines+i)%len(in.sample)].Body...), '\n')
	}
	out.Body = out.Body[:len(out.Body)-1]
	if in.hasLineNumbers {
		// HeaderAt gives the block's location in the input, as a line number.
		out.Header = map[string]string{stream.HeaderAt: strconv.Itoa(n*in.blockLines + 1)}
	}
	return out
}

// modelTap replaces a pipeline's tap on one simulated node. It emits the sample input at a fixed rate. After the death
// of a node it behaves like the real connector, as described by its recoveryMode. The embedded roleInstance holds the
// role's name, the Run, and the incarnation of the node.
type modelTap struct{ roleInstance }

// Shared reports whether all nodes of the role see the same input.
func (t *modelTap) Shared() bool { return t.run.pipeline.File.Roles[t.role].Shared }

// Replayable reports whether the tap can read its records again after a crash.
func (t *modelTap) Replayable() bool {
	return recoveryModeOf(t.run.pipeline.File.Roles[t.role].Tap) == recoverByResume
}

// Partitions lists the partitions that the node sees. If it sees none, the result names one partition without records.
// In the reference run, which has no faults and only one node, that node sees all partitions.
func (t *modelTap) Partitions(context.Context) (names []string, err error) {
	for _, in := range t.run.inputs {
		// cfg.Reference is the run to compare with, so it is nil in the reference run itself.
		if in.role == t.role && (in.node == "" || in.node == t.node.name || t.run.cfg.Reference == nil) {
			names = append(names, in.name)
		}
	}
	if names == nil {
		names = []string{t.role + "/empty"}
	}
	return names, nil
}

func (t *modelTap) Open(_ context.Context, partition string, position stream.Position) (stream.Reader, error) {
	t.run.mu.Lock()
	defer t.run.mu.Unlock()
	// The partition without records is not in Run.inputs, so its reader keeps this empty inputPartition.
	r := &partitionReader{roleInstance: t.roleInstance, in: new(inputPartition)}
	if i := slices.IndexFunc(t.run.inputs, func(in *inputPartition) bool { return in.name == partition }); i >= 0 {
		r.in = t.run.inputs[i]
	}
	switch {
	case r.in.recovery == noRecovery:
		r.next = r.in.next
	case r.in.recovery == recoverByResume && len(position) > 0:
		r.next = int(binary.BigEndian.Uint64(position))
	}
	r.in.openCount++
	r.openNumber = r.in.openCount
	t.node.readers[partition] = r
	return r, nil
}

// Again reopens a partition at its start. A real tap would check, by the given position of its first record, that the
// input has not been replaced. That never happens to a modelled tap.
func (t *modelTap) Again(ctx context.Context, partition string, _ stream.Position) (stream.Reader, error) {
	return t.Open(ctx, partition, nil)
}

// partitionReader reads one inputPartition. Run.mu protects the fields below the blank line.
type partitionReader struct {
	roleInstance
	in         *inputPartition
	openNumber uint64 // 1 for the first reader that opened the partition, 2 for the second, and so on

	next            int   // index of the next record
	returnedIndexes []int // the indexes of the records returned so far, in order
	closed          bool
}

func (r *partitionReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		// Block while the scenario stalls this role.
		if err := r.faults.Wait(ctx); err != nil {
			return stream.Out{}, nil, err
		}
		n, delay, err := r.nextRecord()
		if err == nil && delay == 0 {
			r.addLineEvents(check.EventRead, n)
			return r.in.record(n), binary.BigEndian.AppendUint64(nil, uint64(n+1)), nil
		}
		if err == nil {
			err = wait.Sleep(ctx, delay)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// nextRecord returns the index of the next record, or else how long to wait before trying again, or io.EOF.
func (r *partitionReader) nextRecord() (record int, delay time.Duration, err error) {
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	in := r.in
	if in.recovery == recoverByRetry {
		for r.next < len(in.acked) && in.acked[r.next] {
			r.next++
		}
	}
	switch {
	case r.node.stopped:
		return 0, burstInterval, nil
	case r.next >= len(in.acked):
		return 0, 0, io.EOF
	case in.recovery == recoverByRetry && !r.isClientTargetLocked():
		return 0, burstInterval, nil
	}
	// Time is divided into periods of burstInterval, each with its burst in the middle. A record becomes available at the
	// burst of the period in which its first line is due.
	due := (time.Duration(r.next*in.blockLines) * in.lineInterval).Round(time.Millisecond).Truncate(burstInterval) + burstInterval/2
	if delay = due - time.Since(r.run.startedAt); delay > 0 {
		return 0, delay, nil
	}
	r.returnedIndexes = append(r.returnedIndexes, r.next)
	r.next++
	in.next = max(in.next, r.next)
	return r.next - 1, 0, nil
}

// isClientTargetLocked reports whether the simulated client sends its records to this reader. The client prefers the
// nodes that the scenario has assigned to the role, and stays with one reader until it closes or its node stops. The
// caller must hold Run.mu.
func (r *partitionReader) isClientTargetLocked() bool {
	if c := r.in.clientTarget; c != nil && !c.closed && !c.node.stopped {
		return c == r
	}
	preferred := func(inc *incarnation) bool { return !inc.stopped && slices.Contains(r.run.cfg.Nodes[r.role], inc.name) }
	if preferred(r.node) || !slices.ContainsFunc(r.run.incarnations, preferred) {
		r.in.clientTarget = r
	}
	return r.in.clientTarget == r
}

// Done receives the ack of the record that ends at the given position.
func (r *partitionReader) Done(position stream.Position, _ error) {
	n := int(binary.BigEndian.Uint64(position)) - 1
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	if r.node.stopped {
		return
	}
	r.addLineEvents(check.EventAcked, n)
	if !r.in.acked[n] {
		r.in.acked[n] = true
		r.run.ackedLines += uint64(r.in.blockLines)
		r.run.lastProgressAt = time.Now()
	}
}

// addLineEvents adds an event for each line of a record to the history. In these events, N identifies the reader.
func (r *partitionReader) addLineEvents(kind check.EventKind, record int) {
	for i := range uint64(r.in.blockLines) {
		r.run.cfg.History.Add(check.Event{Kind: kind, Node: r.node.id, Record: r.in.firstLine(record) + i, N: r.openNumber, Text: r.in.name})
	}
}

func (r *partitionReader) Close() error {
	r.run.mu.Lock()
	defer r.run.mu.Unlock()
	r.closed = true
	return nil
}
