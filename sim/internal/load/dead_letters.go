package load

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"weir/internal/base/draw"
	"weir/internal/dead"
	"weir/internal/record/brokermsg"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// This file covers dead letters in the simulated workload. It scans the nodes' dead-letter stores, so that the checks
// know which dead letters exist, and it recognizes the records that a replay delivers.
//
// The workload assumes that a user replays only after fixing the cause, so the role that dead-lettered a record
// handles it successfully on replay. Downstream roles treat the record like any other, and may dead-letter it in turn.
//
// Two kinds of events go into the history: EventKept says that a scan found a dead letter in a store, and EventReplayed
// that a replay delivered one. All kinds of events share one struct, whose fields these two use as follows:
//
//   - Record is the number of the source record.
//   - Text is the name of the role that dead-lettered it.
//   - Leaf is a hash of the record's path through the graph, such as "source>work".
//   - N is the ID under which the nodes store the dead letter.
//   - M in an EventReplayed is a hash of the delivered record's ID.
//   - M in an EventKept is 0, unless the record was replayed and failed again. It is then the ID of the replayed dead
//     letter.

// maxStableReadAttempts limits how often the file of a dead-letter store is read in order to get the same bytes twice
// in a row. Two reads differ only if the store's node commits a transaction between them.
const maxStableReadAttempts = 100

// hashRecordID hashes all fields of a record ID into the single number that an event has space for.
func hashRecordID(id stream.ID) uint64 {
	return draw.Mix(draw.Mix(draw.Mix(id.Source, id.Gen), draw.Mix(id.Seq, id.Path)), id.Sum)
}

// parseStoreID converts the hexadecimal ID of a stored dead letter to a number. It returns 0 if id is not such an ID.
func parseStoreID(id string) uint64 {
	n, _ := strconv.ParseUint(id, 16, 64)
	return n
}

// planOnArrival returns how the handling of a record that a role has just received is to succeed or fail. The simulator
// decides that in advance, and calls the decision the record's fate. number identifies the source record, and path
// lists the roles that the record has reached, ending with this one.
//
// If the record comes from a replay and not from an upstream role, planOnArrival also adds an EventReplayed to the
// history, and removes the permanent failures from the fate.
func (w *Workload) planOnArrival(id topology.NodeID, role Role, r *stream.Record, number uint64, path string) check.Fate {
	fate := w.planFate(role, number, path)
	if r.From != "" { // the upstream role, which a replayed record lacks
		return fate
	}
	storeID := parseStoreID(r.Header[brokermsg.HeaderDeadLetterID])
	w.mu.Lock()
	dataDirs, scanned := w.dataDirs, w.scannedDeadLetters[storeID]
	w.mu.Unlock()
	// The checks must learn of the dead letter before its delivery. If it was stored after the last scan, a new scan
	// still finds it, since a replay deletes it only after the ack.
	if !scanned && dataDirs != "" {
		if err := w.ScanLetters(dataDirs); err != nil {
			// EventBroken makes the checks fail the run.
			w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: err.Error()})
		}
	}
	w.history.Add(check.Event{Kind: check.EventReplayed, Node: id, Record: number, Leaf: deadLetterPathID(path),
		N: storeID, M: hashRecordID(r.ID), Text: role.Name})
	// The cause counts as fixed: the record is no longer a poison record, does not hang, and does not crash the node.
	fate.Poison, fate.Hangs, fate.Kills = false, false, false
	return fate
}

// ScanLetters scans the dead-letter stores of all nodes, and adds an EventKept to the history for each dead letter in
// them. dataDirs is the parent of the nodes' data directories, each of which is named after its node. The nodes may be
// running, and calls may be concurrent.
func (w *Workload) ScanLetters(dataDirs string) error {
	dirs, err := os.ReadDir(dataDirs)
	if err != nil {
		return fmt.Errorf("scan dead letters: %w", err)
	}
	scanned := make(map[uint64]bool)
	for _, dir := range dirs {
		events, err := w.readSnapshot(topology.NodeID(dir.Name()), filepath.Join(dataDirs, dir.Name(), "dead.db"))
		if err != nil && !errors.Is(err, os.ErrNotExist) { // a starting node has no such file yet
			return fmt.Errorf("scan the dead letters of %s: %w", dir.Name(), err)
		}
		for _, e := range events {
			w.history.Add(e)
			scanned[e.N] = true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dataDirs, w.scannedDeadLetters = dataDirs, scanned
	return nil
}

// readSnapshot is like readDeadLetters for a store that a running node has locked. It opens a copy of the file.
func (w *Workload) readSnapshot(id topology.NodeID, path string) ([]check.Event, error) {
	content, err := readStable(path)
	if err != nil {
		return nil, err
	}
	snapshot, err := os.CreateTemp("", "weir-sim-dead-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(snapshot.Name())
	_, err = snapshot.Write(content)
	if err = errors.Join(err, snapshot.Close()); err != nil {
		return nil, err
	}
	return w.readDeadLetters(id, snapshot.Name())
}

// readStable reads a file that a node may be writing, until two reads agree. The result is the content that the file
// had at one moment. The store can open it just as it would after a crash of the node at that moment.
func readStable(path string) ([]byte, error) {
	var previous []byte
	for range maxStableReadAttempts {
		content, err := os.ReadFile(path)
		if err != nil || bytes.Equal(content, previous) {
			return content, err
		}
		previous = content
	}
	return nil, fmt.Errorf("%s changed during each of %d reads", path, maxStableReadAttempts)
}

// Kept reports the dead letters that a stopped node has kept. It scans the node's store at path, and adds an EventKept
// to the history for each dead letter in it.
func (w *Workload) Kept(id topology.NodeID, path string) error {
	events, err := w.readDeadLetters(id, path)
	for _, e := range events {
		w.history.Add(e)
	}
	return err
}

// readDeadLetters returns an EventKept for each dead letter in the store at path.
func (w *Workload) readDeadLetters(id topology.NodeID, path string) (events []check.Event, err error) {
	store, err := dead.Open(path, true) // true: skip fsync
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var deadLetters []dead.Letter
	if err := store.Each(dead.Filter{}, func(l dead.Letter) { deadLetters = append(deadLetters, l) }); err != nil {
		return nil, err
	}
	for _, l := range deadLetters {
		_, content, err := store.Get(l.ID)
		if err != nil {
			return nil, err
		}
		number, recordPath, err := w.identifyRecord(l.Role, &stream.Record{Out: stream.Out{Body: content.Body}})
		if err != nil {
			return nil, err
		}
		e := check.Event{Kind: check.EventKept, Node: id, Record: number, Leaf: deadLetterPathID(recordPath + ">" + l.Role),
			N: parseStoreID(l.ID), Text: l.Role}
		// The header names the replayed dead letter that has failed again. Downstream records inherit the header, so it
		// counts only on a record that did not come from another role.
		if l.From == "" {
			e.M = parseStoreID(content.Header[brokermsg.HeaderDeadLetterID]) // M is the ID of the replayed dead letter
		}
		events = append(events, e)
	}
	return events, nil
}
