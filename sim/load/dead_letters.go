package load

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"weir/internal/brokermsg"
	"weir/node/dead"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/stream"
	"weir/topology"
)

// This file covers dead letters in the simulated workload. It scans the nodes' dead-letter stores, so that the checks
// know which dead letters exist, and it recognizes the records that a replay delivers.
//
// The workload assumes that an operator replays only after fixing the cause, so the role that dead-lettered a record
// handles it successfully on replay. Downstream roles treat the record like any other, and may dead-letter it in turn.

// maxSnapshotReads is how many times a file is read in order to get the same bytes twice in a row. Two reads differ
// only if there is a commit between them.
const maxSnapshotReads = 100

// hashRecordID hashes a record ID into the single number that an event has space for.
func hashRecordID(id stream.ID) uint64 {
	return draw.Mix(draw.Mix(draw.Mix(id.Source, id.Gen), draw.Mix(id.Seq, id.Path)), id.Sum)
}

// parseLetterID converts the hexadecimal ID of a stored dead letter to a number. It returns 0 if id is not such an ID.
func parseLetterID(id string) uint64 {
	n, _ := strconv.ParseUint(id, 16, 64)
	return n
}

// fateOnArrival returns the planned behavior of a record that a role has just received. path ends with that role. If
// the record comes from a replay and not from an upstream role, fateOnArrival adds an EventReplayed to the history, and
// clears the planned permanent failures.
func (w *Workload) fateOnArrival(id topology.NodeID, role Role, r *stream.Record, number uint64, path string) check.Fate {
	f := w.planFate(role, number, path)
	if r.From != "" {
		return f
	}
	letterID := parseLetterID(r.Header[brokermsg.HeaderDeadLetterID])
	w.mu.Lock()
	dataDirs, scanned := w.dataDirs, w.scannedLetters[letterID]
	w.mu.Unlock()
	// The checks must learn of the dead letter before its delivery. If it was stored after the last scan, a new scan
	// still finds it, since a replay deletes it only after the ack.
	if !scanned && dataDirs != "" {
		if err := w.ScanLetters(dataDirs); err != nil {
			w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: err.Error()})
		}
	}
	w.history.Add(check.Event{Kind: check.EventReplayed, Node: id, Record: number, Leaf: deadLetterID(path), N: letterID, M: hashRecordID(r.ID), Text: role.Name})
	f.Poison, f.Hangs, f.Kills = false, false, false
	return f
}

// ScanLetters adds an EventKept to the history for each dead letter that any node currently stores. dataDirs is the
// parent of the nodes' data directories, each of which is named after its node. The nodes may be running, and calls
// may be concurrent.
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
	w.dataDirs, w.scannedLetters = dataDirs, scanned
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

// readStable returns the content that a file had at one moment, which is what killing its writer would leave.
func readStable(path string) ([]byte, error) {
	var previous []byte
	for range maxSnapshotReads {
		content, err := os.ReadFile(path)
		if err != nil || bytes.Equal(content, previous) {
			return content, err
		}
		previous = content
	}
	return nil, fmt.Errorf("%s changed during each of %d reads", path, maxSnapshotReads)
}

// Kept adds an EventKept to the history for each dead letter in the store at path, whose node must have stopped.
func (w *Workload) Kept(id topology.NodeID, path string) error {
	events, err := w.readDeadLetters(id, path)
	for _, e := range events {
		w.history.Add(e)
	}
	return err
}

// readDeadLetters returns an EventKept for each dead letter in the store at path.
func (w *Workload) readDeadLetters(id topology.NodeID, path string) (events []check.Event, err error) {
	store, err := dead.Open(path, true)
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
		e := check.Event{Kind: check.EventKept, Node: id, Record: number, Leaf: deadLetterID(recordPath + ">" + l.Role), N: parseLetterID(l.ID), Text: l.Role}
		// The header names the replayed dead letter that has failed again. Downstream records inherit the header, so it
		// counts only on a record that did not come from another role.
		if l.From == "" {
			e.M = parseLetterID(content.Header[brokermsg.HeaderDeadLetterID])
		}
		events = append(events, e)
	}
	return events, nil
}
