package write

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/platform"
	"weir/stream"
)

// manifest is the hidden file that says what a sink of partitions has stored. It is replaced as a whole. Its first line has the version
// and the CRC-32C of the rest, which is JSON.
type manifest struct {
	committed
	disk tree
	path string // "": it is only in memory

	// These are for the next commit.
	staged   []pending
	unsynced []string // paths
}

// committed is the content of a manifest. Names of files are relative to its directory.
type committed struct {
	Commit  int64                 `json:"commit"` // counts the commits
	Number  int64                 `json:"number"` // the last {n}
	Seen    map[uint64]sourceSeen `json:"seen,omitempty"`
	Schema  []byte                `json:"schema,omitempty"`
	Pending []pending             `json:"pending,omitempty"` // the staged outputs of the last commit
	Undo    map[string]int64      `json:"undo,omitempty"`    // the sizes of the files to which the next commit may have appended

	// These are for names without {n}.
	Start  start           `json:"start,omitempty"`  // what this run does with a file of an earlier one; "": it appends
	Files  map[uint64]bool `json:"files,omitempty"`  // the hashed names that the sink has written; true: in this run
	Hidden map[string]bool `json:"hidden,omitempty"` // the names that files get when the sink closes
}

type sourceSeen struct {
	Commit int64  `json:"commit"` // the last one with records of the source
	Bytes  []byte `json:"bytes"`
}

// pending is a staged output.
type pending struct {
	Name    string `json:"name"`
	Replace bool   `json:"replace,omitempty"` // A file may have the name.
	Number  int64  `json:"number,omitempty"`  // of an object: the first {n} to try
	Token   string `json:"token,omitempty"`   // of an object: tells it from those of others
}

func manifestHead(text []byte) []byte {
	return fmt.Appendf(nil, "1 %08x", crc32.Checksum(text, castagnoli()))
}

func (m *manifest) dir() string { return filepath.Dir(m.path) }

// stagedPath returns where output i of a commit waits for its name.
func (m *manifest) stagedPath(commit int64, i int) string {
	return fmt.Sprintf("%s.%d.%d", m.path, commit, i)
}

// load reads the manifest, and removes all that was written after its commit.
func (m *manifest) load() error {
	m.staged = nil
	m.unsynced = nil
	if m.path == "" {
		return nil
	}
	if err := m.disk.MkdirAll(m.dir()); err != nil {
		return err
	}
	m.committed = committed{}
	if m.disk.Exists(m.path) {
		data, err := m.read(m.path)
		if err != nil {
			return err
		}
		head, text, _ := bytes.Cut(data, newline)
		if !bytes.Equal(head, manifestHead(text)) || json.Unmarshal(text, &m.committed) != nil {
			return &stream.ConfigError{Err: fmt.Errorf("%s is damaged, so records that come again would be written twice: "+
				"start over with --from-start, or remove that file to continue at that risk", m.path)}
		}
	}
	if err := m.disk.SyncDir(m.dir()); err != nil { // A process that was killed may have renamed it without a sync.
		return err
	}
	return m.undo()
}

func (m *manifest) undo() error {
	var cut []string
	for _, name := range slices.Sorted(maps.Keys(m.Undo)) {
		path := filepath.Join(m.dir(), name)
		if !m.disk.Exists(path) {
			continue
		}
		if err := m.with(path, func(f File, size int64) error { return f.Truncate(min(size, m.Undo[name])) }); err != nil {
			return err
		}
		cut = append(cut, path)
	}
	m.Undo = nil
	n := 0
	for m.disk.Exists(m.stagedPath(m.Commit+1, n)) {
		n++
	}
	for n--; n >= 0; n-- { // The last one goes first, so that a crash leaves no gap.
		if err := m.disk.Remove(m.stagedPath(m.Commit+1, n)); err != nil {
			return err
		}
	}
	return m.sync(cut, nil)
}

// stage writes an output under a hidden name.
func (m *manifest) stage(p pending, fill func(io.Writer) error) error {
	m.staged = append(m.staged, p)
	path := m.stagedPath(m.Commit+1, len(m.staged)-1)
	m.unsynced = append(m.unsynced, path)
	return m.create(path, fill)
}

// commit makes all that was staged and appended count, together with what was seen.
func (m *manifest) commit(seen []stream.Seen) error {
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
	if err := m.sync(m.unsynced, dirs); err != nil {
		return err
	}
	m.unsynced = nil
	m.remember(seen)
	return m.save()
}

// remember adds what was seen. If there are too many sources, it forgets those least recently written.
func (m *manifest) remember(seen []stream.Seen) {
	if m.Seen == nil {
		m.Seen = make(map[uint64]sourceSeen)
	}
	for _, s := range seen {
		if s.Whole {
			delete(m.Seen, s.Source)
		}
		m.Seen[s.Source] = sourceSeen{m.Commit, append(m.Seen[s.Source].Bytes, s.Bytes...)}
	}
	if extra := len(m.Seen) - journalSources; extra > 0 {
		sources := slices.SortedFunc(maps.Keys(m.Seen), func(a, b uint64) int { return cmp.Compare(m.Seen[a].Commit, m.Seen[b].Commit) })
		for _, source := range sources[:extra] {
			delete(m.Seen, source)
		}
	}
}

// save replaces the file durably.
func (m *manifest) save() error {
	text, _ := json.Marshal(m.committed) // It has only texts and numbers.
	next := m.path + ".new"
	if err := m.create(next, writing(slices.Concat(manifestHead(text), newline, text))); err != nil {
		return err
	}
	if err := m.sync([]string{next}, nil); err != nil {
		return err
	}
	if err := m.disk.Rename(next, m.path); err != nil {
		return err
	}
	return m.disk.SyncDir(m.dir())
}

// syncEachMax is how many files and directories are synced one by one. For more, it is faster to sync their file system.
const syncEachMax = 32

// sync makes files, and the names in directories, survive a power cut.
func (m *manifest) sync(files, dirs []string) error {
	if _, real := m.disk.(systemDisk); real && len(files)+len(dirs) > syncEachMax {
		if err := platform.SyncFileSystem(m.dir()); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	var g errgroup.Group
	g.SetLimit(filesAtOnce)
	for _, path := range files {
		if m.disk.Exists(path) {
			g.Go(func() error { return m.with(path, func(f File, _ int64) error { return f.Sync() }) })
		}
	}
	for _, dir := range dirs {
		g.Go(func() error { return m.disk.SyncDir(dir) })
	}
	return g.Wait()
}

// with opens or makes a file for the time of a call. No file stays open, however many partitions there are.
func (m *manifest) with(path string, do func(f File, size int64) error) error {
	f, err := m.disk.Open(path)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil {
		err = do(f, size)
	}
	return cmp.Or(err, f.Close())
}

func (m *manifest) create(path string, fill func(io.Writer) error) error {
	return m.with(path, func(f File, size int64) error {
		if size > 0 {
			if err := f.Truncate(0); err != nil {
				return err
			}
		}
		return fill(io.NewOffsetWriter(f, 0))
	})
}

func (m *manifest) read(path string) (data []byte, _ error) {
	err := m.with(path, func(f File, size int64) error {
		data = make([]byte, size)
		_, err := io.ReadFull(io.NewSectionReader(f, 0, size), data)
		return err
	})
	return data, err
}

func writing(data []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	}
}
