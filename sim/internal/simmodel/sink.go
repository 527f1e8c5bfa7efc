package simmodel

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/failure/health"
	"weir/internal/pipefile"
	"weir/sim/internal/check"
	"weir/stream"
)

const (
	// DefaultSinkTime is the default time from a simulated sink's write to its ack. Simulated taps emit their records in
	// bursts, one every burstInterval, so with this delay records are stored but not yet acked for most of the time. Most
	// faults therefore hit such records, as they would under full load.
	DefaultSinkTime = burstInterval * 3 / 4
	// undelayedWritePeriod is how long writes are acked immediately after one whose ack was delayed. In this time the sink
	// works off the records that have queued up, so that it keeps up with any rate.
	undelayedWritePeriod = burstInterval / 8
	// maxStoredLines limits the lines that all sinks of a run hold together, to a few hundred MiB.
	maxStoredLines = 10_000_000
)

// describeSink describes the model of a sink, for a report.
func describeSink(r pipefile.Role) string {
	switch t := kinds.SinkTraits(r.Sink); {
	case t.Upserts:
		return "a sink that upserts"
	case t.Repeats == connector.DuplicatesNever: // Repeats says after which failures a sink may store a record twice
		return "a sink that drops duplicates"
	case t.Repeats == connector.DuplicatesOnOtherNode:
		return "a sink that drops duplicates on each node"
	}
	return "a sink that may repeat lines"
}

// rejectFunc returns the checks by which the real sink of the named role rejects lines. It returns nil if the sink would
// get different lines than in a real run. That is so if the user gave no sample input, or if the simulation has replaced
// an upstream role with a stub that emits its input unchanged.
func (p *Pipeline) rejectFunc(name string) connector.RejectFunc {
	for upstream := range p.plan.Upstream(name) {
		if p.implOf(upstream) == implPassThrough || !p.HasInput() {
			return nil
		}
	}
	// Simulated records may lack the headers of real ones. UnknownHeaders turns off the checks for a missing header or key.
	reject, err := kinds.RejectFuncOf(p.File.Roles[name].Sink, kinds.UnknownHeaders)
	if err != nil { // A header in the sink's settings refers to a variable that is not set.
		return nil
	}
	return reject
}

// A sinkStore stands for the place, such as a file, to which a sink writes on one node. It holds the state that
// survives a restart of the node. The lines themselves are kept in the Run, which represents one simulated execution
// of the pipeline and outlives its nodes.
type sinkStore struct {
	dedupSets      map[uint64][]byte // by source partition: the encoded set of stored record IDs, which weir uses to drop duplicates
	lastDelayEndAt time.Time         // when the last write with a delay ended
}

// A destination identifies where the lines that derive from one source record end up: in a role (a sink, or the input
// of a stateful role), or among the role's dead letters. Runs are compared destination by destination.
type destination struct {
	role string
	dead bool // the lines are dead letters of the role
	// sourceRecord identifies the source record. Its field input numbers the taps' partitions from 1, and its field record
	// is the index in that partition. Both are 0 for the output of a whole-input role, which derives from no single record.
	sourceRecord
}

// storedLines holds the lines that have arrived at one destination.
type storedLines struct {
	lines         []string
	ids           map[stream.ID]string // by record: the name of the first sinkStore that received it
	firstSource   sourceGen            // the partition and generation in the ID of the first record that arrived
	lastArrivalAt time.Time            // when lines were last added

	redelivered       int  // lines of records whose ID was already there
	inOtherStore      int  // those redelivered lines that went to a different store
	hasSeveralSources bool // a later record's ID had another partition or generation than firstSource
	outOfOrder        bool // the role is ordered, but a later source record arrived before this one
}

// isOrdered reports whether the lines at dest must arrive in the order in which their tap read them.
func (r *Run) isOrdered(dest destination) bool {
	return dest.input > 0 && !dest.dead && r.pipeline.File.Roles[dest.role].Order
}

// storeRecordLocked adds the lines of a record to dest. store names the sinkStore that received it. With dedup, a
// record whose ID is already there is dropped. The caller must hold r.mu.
func (r *Run) storeRecordLocked(dest destination, record *stream.Record, store string, dedup bool) {
	id := record.ID
	id.Sum = hashRecord(record) // Records with equal IDs but different contents do not count as duplicates.
	source := sourceGen{id.Source, id.Gen}
	stored := r.linesAt[dest]
	if stored == nil {
		stored = &storedLines{ids: make(map[stream.ID]string), firstSource: source}
		r.linesAt[dest] = stored
		if r.isOrdered(dest) {
			key := orderedSource{dest.role, source}
			stored.outOfOrder = id.Seq < r.highestSeq[key]
			r.highestSeq[key] = max(r.highestSeq[key], id.Seq)
		}
	}
	firstStore, known := stored.ids[id]
	if known && dedup {
		return
	}
	text := comparableText(record.Body, record.Buffers)
	lines := [][]byte{text}
	if !record.IsFile() {
		lines = bytes.Split(text, []byte("\n"))
	}
	for _, line := range lines {
		stored.lines = append(stored.lines, r.internLocked(line))
	}
	stored.lastArrivalAt = time.Now()
	r.storedLineCount += len(lines)
	stored.hasSeveralSources = stored.hasSeveralSources || stored.firstSource != source && dest.input > 0
	if !known {
		stored.ids[id] = store
		r.lastProgressAt = time.Now()
		return
	}
	stored.redelivered += len(lines)
	if firstStore != store {
		stored.inOtherStore += len(lines)
	}
}

// internLocked returns b as a string that shares its memory with all equal ones. The caller must hold r.mu.
func (r *Run) internLocked(b []byte) string {
	text, ok := r.interned[string(b)]
	if !ok {
		text = string(b)
		r.interned[text] = text
	}
	return text
}

// storeDeadLetter stores a record that a node has reported as a dead letter.
func (r *Run) storeDeadLetter(inc *incarnation, deadLetter *stream.Letter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	src := r.sourceRecordLocked(deadLetter.Record.ID)
	// Dead letters belong to no sink's store, and are deduplicated.
	r.storeRecordLocked(destination{deadLetter.Role, true, src}, &deadLetter.Record, "", true)
	r.addEventLocked(check.EventLetter, inc, deadLetter.Role, src, &deadLetter.Record)
}

// modelSink replaces a pipeline's sink on one simulated node. It stores the lines in the Run, where they are compared
// with those of a run without faults. It drops duplicates only as far as the real connector would, according to its
// traits.
type modelSink struct{ roleInstance }

func (s *modelSink) traits() connector.SinkTraits {
	return kinds.SinkTraits(s.run.pipeline.File.Roles[s.role].Sink)
}

// storeLocked returns the store of the sink's node, and the store's name. A simulated node keeps its name for the whole
// run, but may restart under a new ID. If the sink's path contains the placeholder {node}, which expands to that ID, the
// node then gets a new store. The caller must hold Run.mu.
func (s *modelSink) storeLocked() (*sinkStore, string) {
	name := s.role + "/" + s.node.name
	if t := s.traits(); strings.Contains(t.File+t.Directory, "{node}") {
		name = s.role + "/" + string(s.node.id)
	}
	if s.run.stores[name] == nil {
		s.run.stores[name] = &sinkStore{dedupSets: make(map[uint64][]byte)}
	}
	return s.run.stores[name], name
}

func (s *modelSink) Load(_ context.Context, source uint64) ([]byte, error) {
	s.run.mu.Lock()
	defer s.run.mu.Unlock()
	st, _ := s.storeLocked()
	return bytes.Clone(st.dedupSets[source]), nil
}

// Write stores the records, and then delays the ack. weir cancels a write with health.ErrAbandoned if it ejects the node
// and sends the records to another. If they were already stored, Write still succeeds, because it cannot take them back.
func (s *modelSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	stored := false
	err := s.runAttempts(ctx, records, func([]*attempt) error {
		if t := s.traits(); cmp.Or(t.File, t.Directory, t.Database) != "" { // the real sink writes to the local disk
			if err := s.touchDisk(); err != nil {
				return stream.Retry(0, err) // 0 lets the sender choose the delay
			}
		}
		ackDelay, err := s.storeBatch(records, seen)
		if err != nil {
			return err
		}
		stored = true
		return wait.Sleep(ctx, ackDelay)
	})
	if stored && errors.Is(err, health.ErrAbandoned) {
		return nil
	}
	return err
}

// touchDisk writes and syncs one byte on the simulated disk, so that a full or slow disk affects the role.
func (ri roleInstance) touchDisk() error {
	f, err := ri.node.disk.Open("/" + ri.role)
	if err != nil {
		return err
	}
	defer f.Close() // the error does not matter, because nothing reads the file
	size, err := f.Size()
	if err == nil {
		_, err = f.WriteAt([]byte{0}, size)
	}
	if err != nil {
		return err
	}
	return f.Sync()
}

// storeBatch stores the records and their dedup set, and returns how long the ack must be delayed.
func (s *modelSink) storeBatch(records []stream.Record, seen stream.Seen) (time.Duration, error) {
	r, duplicateRisk := s.run, s.traits().Repeats
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case s.node.stopped:
		return 0, stream.Retry(0, context.Canceled)
	case r.storedLineCount > maxStoredLines:
		return 0, &stream.ConfigError{Err: fmt.Errorf("the sinks get more than %d lines: lower the scenario's rate or length", maxStoredLines)}
	}
	st, name := s.storeLocked()
	for i := range records {
		src := r.sourceRecordLocked(records[i].ID)
		r.storeRecordLocked(destination{s.role, false, src}, &records[i], name, duplicateRisk == connector.DuplicatesNever)
		// Add the write to the run's history. EventSunk means that a sink has written a record.
		r.addEventLocked(check.EventSunk, s.node, s.role, src, &records[i])
	}
	// With DuplicatesOnOtherNode and with DuplicatesNever, which is greater, a sink stores the dedup set. seen is an update
	// to that set: a snapshot if seen.Whole is set, and otherwise a delta.
	if duplicateRisk >= connector.DuplicatesOnOtherNode {
		if seen.Whole {
			st.dedupSets[seen.Source] = nil
		}
		st.dedupSets[seen.Source] = append(st.dedupSets[seen.Source], seen.Bytes...)
	}
	if time.Since(st.lastDelayEndAt) < undelayedWritePeriod {
		return 0, nil
	}
	st.lastDelayEndAt = time.Now().Add(s.serviceTime) // serviceTime is the simulated duration of one write.
	return s.serviceTime, nil
}

// TakesBuffers implements docbuffer.Consumer.
func (s *modelSink) TakesBuffers() bool {
	return kinds.SinkTakesBuffers(s.run.pipeline.File.Roles[s.role].Sink)
}

func (s *modelSink) Close() error { return nil }

// DropsAllResends reports whether a role is a sink that stores a resent record once, whichever of its nodes gets it.
func DropsAllResends(r pipefile.Role) bool {
	return r.Sink != nil && kinds.SinkTraits(r.Sink).Repeats == connector.DuplicatesNever
}
