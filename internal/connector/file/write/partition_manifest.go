package write

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// manifest is the commit record of a partitioned sink. Such a sink divides its lines among many files or objects, and
// may write to many of them in one flush. The manifest is a hidden file that is replaced atomically, and that
// replacement is what commits a flush:
//
//  1. Before appending to existing files, the sink saves the manifest with their current sizes, in the field Undo.
//  2. It appends to those files. It writes each new file or object, called an output, to a temporary file. Such an
//     output is said to be staged.
//  3. commit syncs all that data. It then saves the manifest with the names of the staged outputs, and with the updated
//     dedup sets, by which redelivered records are recognized.
//  4. The sink renames or uploads the staged outputs.
//
// After a crash, load rolls back step 2 if it was not committed, and the sink repeats step 4.
//
// The first line of the file holds the format version and the CRC-32C of the rest, which is a manifestState in JSON.
// The version is 2, and the tables are in a log of their own. Releases up to 0.13.0 also stored version 1, which contains them.
type manifest struct {
	manifestState
	disk diskio.DirDisk
	path string // "" if the manifest exists only in memory

	logged manifestTables // the tables as the log has them

	// staged and unsyncedPaths accumulate the outputs and the written files of the next commit.
	staged        []stagedFile
	unsyncedPaths []string
}

// manifestState is the stored content of a manifest. File names are relative to the manifest's directory.
//
// The sink names its outputs from a template, in which the placeholder {n} stands for a running number.
type manifestState struct {
	Commit  int64            `json:"commit"`            // the number of commits so far
	Number  int64            `json:"number"`            // the last value of {n}
	Schema  []byte           `json:"schema,omitempty"`  // the columns, for CSV and Parquet
	Pending []stagedFile     `json:"pending,omitempty"` // the outputs of the last commit, which may still need their final names
	Undo    map[string]int64 `json:"undo,omitempty"`    // the previous sizes of the files that the next commit appends to

	// Columns says whether Schema may still widen.
	Columns columnState `json:"columns,omitempty"`

	// Start applies only if the template has no {n}. A later run then produces the same names again. Start says what this
	// run does with a file that an earlier one has left, for example rename it or empty it. "" means append to it.
	Start startPolicy `json:"start,omitempty"`

	// HeldBytes is the length of an object sink's held rows. HasAckedRows is set from the first of those until the sink closes, since
	// Pending may have them too.
	HeldBytes    int64 `json:"held_bytes,omitempty"`
	HasAckedRows bool  `json:"has_acked_rows,omitempty"`

	manifestTables
	Log tableLogRef `json:"log,omitzero"`
}

// manifestTables is the part of a manifest that grows with the sink's history.
type manifestTables struct {
	// Seen holds a dedup set for each source, that is, each partition of a tap, by source ID. A dedup set has the IDs of
	// the records that are already written.
	Seen map[uint64]sourceDedupSet `json:"seen,omitempty"`

	// The fields below apply only if the template has no {n}.
	//
	// Files has a key for each file that the sink has written: the hash of its name. The value is true if this run has
	// written the file, and false if only earlier runs have.
	Files map[uint64]bool `json:"files,omitempty"`
	// Hidden lists, by final name, the Parquet files that grow under a hidden name over many commits. They are renamed
	// only when the sink closes, so that nobody takes an unfinished file for the complete result.
	Hidden map[string]bool `json:"hidden,omitempty"`
}

// sourceDedupSet is the stored dedup set of one source.
type sourceDedupSet struct {
	Commit int64  `json:"commit"` // the last commit that had records from the source
	Bytes  []byte `json:"bytes"`
}

// stagedFile describes an output that has been written to a temporary file, and has yet to be renamed or uploaded.
type stagedFile struct {
	Name    string `json:"name"`
	Replace bool   `json:"replace,omitempty"` // an existing file of that name may be overwritten
	// Number and Token apply only to objects. An object is uploaded under the first unused {n} that is at least Number.
	// Token is a random value that is stored with it. A repeated upload that finds the token knows that an earlier attempt
	// has succeeded, and creates no duplicate.
	Number int64  `json:"number,omitempty"`
	Token  string `json:"token,omitempty"`
}

// header returns the first line of the manifest with the given body, without the newline.
func (m *manifest) header(body []byte) []byte {
	version := 1
	if m.hasLog() {
		version = 2
	}
	return fmt.Appendf(nil, "%d %08x", version, crc32.Checksum(body, castagnoli()))
}

func (m *manifest) hasLog() bool { return m.Log != tableLogRef{} }

func (m *manifest) damagedError() error {
	return &stream.ConfigError{Err: fmt.Errorf("%s is damaged, so redelivered records would be written twice: "+
		"start over with --from-start, or remove that file to continue at that risk", m.path)}
}

func (m *manifest) dir() string { return filepath.Dir(m.path) }

// syncPaths makes the content of files, and the entries of dirs, durable.
func (m *manifest) syncPaths(files, dirs []string) error {
	return diskio.SyncPaths(m.disk, m.dir(), files, dirs)
}

// stagedPath returns the path of the temporary file for output i of a commit.
func (m *manifest) stagedPath(commit int64, i int) string {
	return fmt.Sprintf("%s.%d.%d", m.path, commit, i)
}

// load reads the manifest, and rolls back everything that was written after its last commit.
func (m *manifest) load() error {
	m.staged = nil
	m.unsyncedPaths = nil
	if m.path == "" {
		return nil
	}
	if err := m.disk.MkdirAll(m.dir()); err != nil {
		return err
	}
	if err := m.read(); err != nil {
		return err
	}
	if err := m.disk.SyncDir(m.dir()); err != nil { // A killed process may have renamed the manifest without syncing.
		return err
	}
	return m.rollBackUncommitted()
}

// read is load without any change on the disk.
func (m *manifest) read() error {
	m.manifestState = manifestState{}
	if m.disk.Exists(m.path) {
		data, err := m.readFile(m.path)
		if err != nil {
			return err
		}
		header, body, _ := bytes.Cut(data, newline)
		if json.Unmarshal(body, &m.manifestState) != nil || !bytes.Equal(header, m.header(body)) {
			m.manifestState = manifestState{}
			return m.damagedError()
		}
	}
	if m.hasLog() {
		return m.loadTables()
	}
	return nil
}

// rollBackUncommitted truncates the files in Undo to their previous sizes, and removes the uncommitted staged files.
func (m *manifest) rollBackUncommitted() error {
	var truncated []string
	for _, name := range slices.Sorted(maps.Keys(m.Undo)) {
		path := filepath.Join(m.dir(), name)
		if !m.disk.Exists(path) {
			continue
		}
		if err := diskio.WithFile(m.disk, path, func(f diskio.File, size int64) error { return f.Truncate(min(size, m.Undo[name])) }); err != nil {
			return err
		}
		truncated = append(truncated, path)
	}
	m.Undo = nil
	if err := removeStagedFiles(m.disk, 0, func(i int64) string { return m.stagedPath(m.Commit+1, int(i)) }); err != nil {
		return err
	}
	return m.syncPaths(truncated, nil)
}

// stage writes an output to a temporary file, and adds it to the next commit.
func (m *manifest) stage(output stagedFile, writeContent func(io.Writer) error) error {
	m.staged = append(m.staged, output)
	path := m.stagedPath(m.Commit+1, len(m.staged)-1)
	m.unsyncedPaths = append(m.unsyncedPaths, path)
	return m.createFile(path, writeContent)
}

// commit syncs all staged and appended data, and then saves the manifest with the given updates to the dedup sets.
func (m *manifest) commit(dedupUpdates []stream.Seen) error {
	m.Commit++
	m.Pending = m.staged
	m.staged = nil
	m.Undo = nil
	if m.path == "" {
		return nil
	}
	var dirs []string
	if len(m.Pending) > 0 {
		dirs = []string{m.dir()}
	}
	if err := m.syncPaths(m.unsyncedPaths, dirs); err != nil {
		return err
	}
	m.unsyncedPaths = nil
	m.mergeDedupUpdates(dedupUpdates)
	return m.save()
}

// mergeDedupUpdates applies updates to the dedup sets. If there are too many sources, it evicts the least recently
// written ones.
func (m *manifest) mergeDedupUpdates(updates []stream.Seen) {
	if m.Seen == nil {
		m.Seen = make(map[uint64]sourceDedupSet)
	}
	for _, s := range updates {
		if s.Whole { // The update is a complete snapshot, and not a delta.
			delete(m.Seen, s.Source)
		}
		m.Seen[s.Source] = sourceDedupSet{m.Commit, append(m.Seen[s.Source].Bytes, s.Bytes...)}
	}
	dropOldestSources(m.Seen, func(set sourceDedupSet) int64 { return set.Commit })
}

// save atomically and durably replaces the manifest file. After an error, load must precede the next save.
func (m *manifest) save() error {
	unsynced, err := m.logTables()
	if err != nil {
		return err
	}
	stored := m.manifestState
	stored.manifestTables = manifestTables{}
	body, _ := json.Marshal(stored) // Marshaling strings and numbers cannot fail.
	tempPath := m.path + ".new"
	if err := m.createFile(tempPath, diskio.WriteBytes(slices.Concat(m.header(body), newline, body))); err != nil {
		return err
	}
	if err := m.syncPaths(append(unsynced, tempPath), nil); err != nil {
		return err
	}
	if err := m.disk.Rename(tempPath, m.path); err != nil {
		return err
	}
	return m.disk.SyncDir(m.dir())
}

// createFile creates or empties a file, and lets writeContent fill it. It does not sync.
func (m *manifest) createFile(path string, writeContent func(io.Writer) error) error {
	return diskio.WithFile(m.disk, path, func(f diskio.File, size int64) error {
		if size > 0 {
			if err := f.Truncate(0); err != nil {
				return err
			}
		}
		return writeContent(io.NewOffsetWriter(f, 0))
	})
}

func (m *manifest) readFile(path string) (data []byte, _ error) {
	err := diskio.WithFile(m.disk, path, func(f diskio.File, size int64) error {
		data = make([]byte, size)
		_, err := io.ReadFull(io.NewSectionReader(f, 0, size), data)
		return err
	})
	return data, err
}
