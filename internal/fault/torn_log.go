package fault

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/draw"
)

// This file simulates power cuts for a node's Raft log. Other files are on a simulated disk, which can undo writes. The
// log must be a real file, because bbolt maps it into memory, and the simulator cannot interrupt a write to a real file.
// Instead the write finishes, and after the node has stopped, the file is replaced by what the power cut would have left.
//
// A Mount is one node process's access to its simulated disk. The disk counts the power cuts.

const (
	// sectorBytes is the unit that a disk writes atomically.
	sectorBytes = 512
	// metaPages is the number of pages at the start of the file that bbolt writes only after it has synced the others.
	metaPages = 2
)

// tornLog is the state in which a power cut has left a Raft log.
type tornLog struct {
	path    string
	content []byte
	// backlogFiles holds, by path, the contents of the files next to the log that store the waiting jobs. The node may delete
	// them between the power cut and its stop, so they must be restored along with the log.
	backlogFiles map[string][]byte
}

// Commit waits for the disk and calls write, which must make one transaction on the log at path. Calls must not overlap.
//
// A node's goroutines may run on briefly after a simulated power cut. Their first transaction stands for the one that the
// cut has interrupted: Commit saves a partly written (torn) version of the log. Unmount later restores that version, which
// also discards any further transactions.
func (m *Mount) Commit(path string, write func() error) error {
	m.AwaitLogWrite()
	m.disk.mu.Lock()
	powerCuts := m.disk.powerCuts
	m.disk.mu.Unlock()
	if powerCuts == m.powerCutsAtMount || m.tornRaftLog != nil { // no power cut yet, or a transaction is torn already
		return write()
	}
	before, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	backlogs, err := readBacklogs(path)
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	after, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	// draw.Mix hashes its arguments, so the damage differs for each power cut but is reproducible.
	m.tornRaftLog = &tornLog{path, tearTransaction(before, after, draw.Mix(m.disk.seed, uint64(powerCuts))), backlogs}
	return nil
}

// readBacklogs reads the files that store the waiting jobs. They are next to the log at path.
func readBacklogs(path string) (map[string][]byte, error) {
	files, err := os.ReadDir(filepath.Dir(path))
	backlogs := make(map[string][]byte)
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), filepath.Base(path)+".backlog-") {
			continue
		}
		name := filepath.Join(filepath.Dir(path), file.Name())
		if content, err := os.ReadFile(name); err == nil {
			backlogs[name] = content
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return backlogs, err
}

// Unmount restores the log to the state in which a power cut left it, if there was one. Call it after the node has
// stopped.
func (m *Mount) Unmount() error {
	if m.tornRaftLog == nil {
		return nil
	}
	for path, content := range m.tornRaftLog.backlogFiles {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(m.tornRaftLog.path, m.tornRaftLog.content, 0o600)
}

// tearTransaction returns the contents of a bbolt file after an interrupted transaction, given its contents before and
// after the transaction. In one case of four, the entire transaction has reached the disk. Otherwise the meta pages are
// the old ones, and each other changed sector is old, new or zeroed.
func tearTransaction(before, after []byte, seed uint64) []byte {
	if seed%4 == 0 {
		return after
	}
	torn := make([]byte, len(after))
	copy(torn, before)
	for off := metaPages * os.Getpagesize(); off < len(after); off += sectorBytes {
		end := min(off+sectorBytes, len(after))
		if bytes.Equal(torn[off:end], after[off:end]) {
			continue
		}
		switch draw.Mix(seed, uint64(off)) % 3 {
		case 0:
			copy(torn[off:end], after[off:end])
		case 1:
			clear(torn[off:end])
		}
	}
	return torn
}
