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

// Dead letters. A replay comes after the cause was mended: the role that gave a record up handles it then. The roles behind it treat
// the record as any other, and may give it up in their turn.

// snapshotReadsMax is how often a file is read to get the same bytes twice in a row. Only a commit in between makes them differ.
const snapshotReadsMax = 100

// hashOf returns a number for the ID of a record.
func hashOf(id stream.ID) uint64 {
	return draw.Mix(draw.Mix(draw.Mix(id.Source, id.Gen), draw.Mix(id.Seq, id.Path)), id.Sum)
}

// letterNumber returns the ID of a dead letter as a number, or 0 if the text is no such ID.
func letterNumber(id string) uint64 {
	n, _ := strconv.ParseUint(id, 16, 64)
	return n
}

// meet returns the fate of a record that a role gets now. The path ends with the role. meet adds a replayed record to the history.
func (w *Workload) meet(id topology.NodeID, role Role, r *stream.Record, number uint64, path string) check.Fate {
	f := w.fate(role, number, path)
	if r.From != "" {
		return f
	}
	letter := letterNumber(r.Header[brokermsg.HeaderDeadLetterID])
	w.mu.Lock()
	dataDirs, scanned := w.dataDirs, w.scannedLetters[letter]
	w.mu.Unlock()
	// A dead letter that was stored after the last scan is still there now, since a replay drops it only after the ack.
	if !scanned && dataDirs != "" {
		if err := w.ScanLetters(dataDirs); err != nil {
			w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: err.Error()})
		}
	}
	w.history.Add(check.Event{Kind: check.EventReplayed, Node: id, Record: number, Leaf: letterOf(path), N: letter, M: hashOf(r.ID), Text: role.Name})
	f.Poison, f.Hangs, f.Kills = false, false, false
	return f
}

// ScanLetters adds the dead letters that any node stores now to the history. dataDirs is the folder of the nodes' data dirs, each of
// which is named after its node. The nodes may be running, and calls may be concurrent.
func (w *Workload) ScanLetters(dataDirs string) error {
	dirs, err := os.ReadDir(dataDirs)
	if err != nil {
		return fmt.Errorf("scan dead letters: %w", err)
	}
	scanned := make(map[uint64]bool)
	for _, dir := range dirs {
		kept, err := w.readSnapshot(topology.NodeID(dir.Name()), filepath.Join(dataDirs, dir.Name(), "dead.db"))
		if err != nil && !errors.Is(err, os.ErrNotExist) { // A node that is starting has no such file yet.
			return fmt.Errorf("scan the dead letters of %s: %w", dir.Name(), err)
		}
		for _, e := range kept {
			w.history.Add(e)
			scanned[e.N] = true
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dataDirs, w.scannedLetters = dataDirs, scanned
	return nil
}

// readSnapshot is readLetters for a file that a running node has locked. It opens a copy.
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
	return w.readLetters(id, snapshot.Name())
}

// readStable returns the content that a file had at one moment, which is what a kill of its writer would leave.
func readStable(path string) ([]byte, error) {
	var previous []byte
	for range snapshotReadsMax {
		content, err := os.ReadFile(path)
		if err != nil || bytes.Equal(content, previous) {
			return content, err
		}
		previous = content
	}
	return nil, fmt.Errorf("%s changed during each of %d reads", path, snapshotReadsMax)
}

// Kept adds the dead letters in the file of a node that has ended to the history.
func (w *Workload) Kept(id topology.NodeID, path string) error {
	kept, err := w.readLetters(id, path)
	for _, e := range kept {
		w.history.Add(e)
	}
	return err
}

// readLetters returns an EventKept for each dead letter in a file.
func (w *Workload) readLetters(id topology.NodeID, path string) (kept []check.Event, err error) {
	store, err := dead.Open(path, true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var letters []dead.Letter
	if err := store.Each(dead.Filter{}, func(l dead.Letter) { letters = append(letters, l) }); err != nil {
		return nil, err
	}
	for _, l := range letters {
		_, content, err := store.Get(l.ID)
		if err != nil {
			return nil, err
		}
		number, way, err := w.origin(l.Role, &stream.Record{Out: stream.Out{Body: content.Body}})
		if err != nil {
			return nil, err
		}
		e := check.Event{Kind: check.EventKept, Node: id, Record: number, Leaf: letterOf(way + ">" + l.Role), N: letterNumber(l.ID), Text: l.Role}
		if l.From == "" { // Downstream roles inherit the header, but their records come from a role.
			e.M = letterNumber(content.Header[brokermsg.HeaderDeadLetterID])
		}
		kept = append(kept, e)
	}
	return kept, nil
}
