package fault

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/sim/draw"
)

// The log of a node is a real file, because bbolt maps it. So a power cut cannot stop a write. Instead the write finishes, and the
// file is replaced afterwards by what the cut would have left.

const (
	// sectorBytes is what a disk writes whole or not at all.
	sectorBytes = 512
	// metaPages is how many pages at the start of the file bbolt writes only after it has synced the others.
	metaPages = 2
)

// tornLog is a log as a power cut has left it.
type tornLog struct {
	path     string
	content  []byte
	backlogs map[string][]byte // the files beside it by their paths, since later writes remove them
}

// Commit makes one write to the log at path. The first write that ends after a power cut is torn, and later ones are lost: see
// Unmount. Calls must not overlap.
func (m *Mount) Commit(path string, write func() error) error {
	m.d.mu.Lock()
	cuts := m.d.cuts
	m.d.mu.Unlock()
	if cuts == m.cuts || m.torn != nil {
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
	m.torn = &tornLog{path, tear(before, after, draw.Mix(m.d.seed, uint64(cuts))), backlogs}
	return nil
}

// readBacklogs reads the files in which the log at path keeps waiting jobs.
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

// Unmount leaves the log as a power cut has left it, if there was one. Call it after the node has ended.
func (m *Mount) Unmount() error {
	if m.torn == nil {
		return nil
	}
	for path, content := range m.torn.backlogs {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(m.torn.path, m.torn.content, 0o600)
}

// tear returns a file in the middle of one transaction. In one case of four, all of it has reached the disk. Otherwise the meta pages
// are the old ones, and each other sector that changes is old, new or blank.
func tear(before, after []byte, chance uint64) []byte {
	if chance%4 == 0 {
		return after
	}
	torn := make([]byte, len(after))
	copy(torn, before)
	for at := metaPages * os.Getpagesize(); at < len(after); at += sectorBytes {
		end := min(at+sectorBytes, len(after))
		if bytes.Equal(torn[at:end], after[at:end]) {
			continue
		}
		switch draw.Mix(chance, uint64(at)) % 3 {
		case 0:
			copy(torn[at:end], after[at:end])
		case 1:
			clear(torn[at:end])
		}
	}
	return torn
}
