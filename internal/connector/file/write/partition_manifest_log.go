package write

// The tables of a manifest grow with every file and every source that the sink has known, so the manifest does not
// contain them. Their changes are appended to a log beside it, as lines of JSON, and the manifest has that log's length and
// checksum. Replacing the manifest thus remains the only commit: it ignores the rest of the log, and reveals any damage.
//
// The log alternates between two files. A compaction fills the one that the stored manifest does not refer to.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"

	"weir/internal/connector/file/diskio"
)

// tableLogRef is a manifest's reference to its log. The zero value means that there is none.
type tableLogRef struct {
	File      int    `json:"file"`       // 0 or 1
	Bytes     int64  `json:"bytes"`      // the committed length
	BaseBytes int64  `json:"base_bytes"` // the length after the last compaction
	CRC       uint32 `json:"crc"`        // CRC-32C of the committed bytes
}

// tableChanges is one line of the log. A null value deletes its key.
type tableChanges struct {
	Seen   map[uint64]*sourceDedupSet `json:"seen,omitempty"`
	Files  map[uint64]*bool           `json:"files,omitempty"`
	Hidden map[string]*bool           `json:"hidden,omitempty"`
}

func (t *manifestTables) changesSince(old manifestTables) tableChanges {
	sameFlag := func(a, b bool) bool { return a == b }
	sameSet := func(a, b sourceDedupSet) bool { return a.Commit == b.Commit } // Only a commit changes a set.
	return tableChanges{
		Seen:   diffMaps(old.Seen, t.Seen, sameSet),
		Files:  diffMaps(old.Files, t.Files, sameFlag),
		Hidden: diffMaps(old.Hidden, t.Hidden, sameFlag),
	}
}

func (t *manifestTables) apply(c tableChanges) {
	t.Seen, t.Files, t.Hidden = patchMap(t.Seen, c.Seen), patchMap(t.Files, c.Files), patchMap(t.Hidden, c.Hidden)
}

func diffMaps[K comparable, V any](old, current map[K]V, equal func(a, b V) bool) map[K]*V {
	changes := make(map[K]*V)
	for key, value := range current {
		if oldValue, existed := old[key]; !existed || !equal(oldValue, value) {
			changes[key] = new(value)
		}
	}
	for key := range old {
		if _, exists := current[key]; !exists {
			changes[key] = nil
		}
	}
	return changes
}

func patchMap[K comparable, V any](m map[K]V, changes map[K]*V) map[K]V {
	if m == nil {
		m = make(map[K]V)
	}
	for key, value := range changes {
		if value == nil {
			delete(m, key)
		} else {
			m[key] = *value
		}
	}
	return m
}

func (m *manifest) logPath(file int) string { return fmt.Sprintf("%s-log%d", m.path, file) }

// loadTables reads the tables from the committed part of the log.
func (m *manifest) loadTables() error {
	text, err := m.readFile(m.logPath(m.Log.File))
	if err != nil {
		return err
	}
	text = text[:min(int64(len(text)), max(m.Log.Bytes, 0))]
	if int64(len(text)) != m.Log.Bytes || crc32.Checksum(text, castagnoli()) != m.Log.CRC {
		return m.damagedError()
	}
	for line := range bytes.Lines(text) {
		var changes tableChanges
		if json.Unmarshal(line, &changes) != nil {
			return m.damagedError()
		}
		m.apply(changes)
	}
	m.logged = manifestTables{maps.Clone(m.Seen), maps.Clone(m.Files), maps.Clone(m.Hidden)}
	return nil
}

// logTables writes the changes of the tables to the log, and updates m.Log. It returns the files that remain to be synced.
func (m *manifest) logTables() (unsynced []string, _ error) {
	isMissing := m.Log.Bytes == 0 || !m.disk.Exists(m.logPath(m.Log.File)) // The user may have removed the directory.
	compacts := isMissing || m.Log.Bytes > 2*m.Log.BaseBytes
	if compacts {
		m.Log, m.logged = tableLogRef{File: 1 - m.Log.File}, manifestTables{}
	}
	changes := m.changesSince(m.logged)
	if !compacts && len(changes.Seen)+len(changes.Files)+len(changes.Hidden) == 0 {
		return nil, nil
	}
	line, _ := json.Marshal(changes) // Marshaling strings and numbers cannot fail.
	line = append(line, '\n')
	path, offset := m.logPath(m.Log.File), m.Log.Bytes
	m.logged.apply(changes)
	m.Log.Bytes, m.Log.CRC = offset+int64(len(line)), crc32.Update(m.Log.CRC, castagnoli(), line)
	if compacts {
		m.Log.BaseBytes = m.Log.Bytes
		isNew := !m.disk.Exists(path)
		if err := m.createFile(path, diskio.WriteBytes(line)); err != nil || !isNew {
			return []string{path}, err
		}
		return []string{path}, m.disk.SyncDir(m.dir())
	}
	return []string{path}, diskio.WithFile(m.disk, path, func(f diskio.File, _ int64) error {
		_, err := f.WriteAt(line, offset)
		return err
	})
}
