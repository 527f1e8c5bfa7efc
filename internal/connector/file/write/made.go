package write

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
)

const (
	// mixed stands for an offset if a file may have lines of others anywhere.
	mixed = -1
	// madeBytesMin is the size from which a list drops the files that are gone. It does so again whenever it has doubled.
	madeBytesMin = 1 << 20
)

// made is the hidden list of the files that a sink with placeholders has written, by which --from-start tells them from those of others.
// Each line has the offset at which the sink's text begins in a file, the quoted name, and the quoted pipeline. An offset of 0 says that
// the sink has created the file. Any other counts only for a file that the list does not have yet, or makes that of another pipeline mixed.
//
// The list is not synced. A file whose line a power cut has taken counts as somebody else's, and stays.
type made struct {
	owner
	dir   string // Names are relative to it.
	path  string // "": there is no list, since the disk is simulated.
	large int64  // At this size in bytes, the list is to be rewritten.
	due   bool   // It has that size.
}

// owner is what --from-start must know of the sink that keeps a list.
type owner struct {
	pipeline string
	former   string // The pipeline had this name before.
	appends  bool   // The files are open to others, who may have appended too.
	fleeting bool   // as in connector.UpstreamTaps
}

func ownerOf(env connector.SinkEnv) owner {
	return owner{pipeline: env.Pipeline, appends: env.Append, fleeting: env.Feed.Fleeting}
}

// share says from which offset on a file has the text of a pipeline.
type share struct {
	from     int64
	pipeline string // "": several, or one without a name
}

// madeOf returns the list of the files below dir that have such names.
func madeOf(disk tree, dir, names string, o owner) made {
	if _, real := disk.(systemDisk); !real {
		return made{}
	}
	return made{owner: o, dir: dir, path: filepath.Join(dir, fmt.Sprintf(".weir.%016x.made", xxh3.HashString(names))), large: madeBytesMin}
}

// begin creates the list unless it exists. Releases up to 0.4.0 kept none, so earlier must tell what the sink has written before.
func (m *made) begin(earlier func() map[string]int64) error {
	if _, err := os.Lstat(m.path); m.path == "" || err == nil {
		return nil
	}
	files := make(map[string]share)
	for name, from := range earlier() {
		files[name] = share{from, m.pipeline}
	}
	return m.save(files)
}

// add notes a file before the sink writes to it.
func (m *made) add(name string, from int64) error {
	if m.path == "" {
		return nil
	}
	f, err := os.OpenFile(m.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}
	_, err = f.Write(appendMade(nil, name, share{from, m.pipeline}))
	size, _ := f.Seek(0, io.SeekCurrent)
	if err = cmp.Or(err, f.Close()); err != nil || size < m.large {
		return err
	}
	m.due = true
	return nil
}

// tidy drops the files that are gone from a list that has grown large. No file may be waiting for its name.
func (m *made) tidy() error {
	if !m.due {
		return nil
	}
	files, err := m.load()
	if err != nil {
		return err
	}
	maps.DeleteFunc(files, func(name string, _ share) bool { return !(systemDisk{}).Exists(filepath.Join(m.dir, name)) })
	m.due = false
	return m.save(files)
}

// appendMade begins with the newline, so that a torn line cannot spoil the next one.
func appendMade(text []byte, name string, s share) []byte {
	return fmt.Appendf(text, "\n%d %q %q", s.from, name, s.pipeline)
}

func (m *made) save(files map[string]share) error {
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text = appendMade(text, name, files[name])
	}
	m.large = max(madeBytesMin, 2*int64(len(text)))
	next := m.path + ".new"
	if err := os.WriteFile(next, text, 0o666); err != nil {
		return err
	}
	return atomicfile.Rename(next, m.path, false)
}

// load returns the share of each file.
func (m *made) load() (map[string]share, error) {
	f, err := os.Open(m.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close() // It is only read.
	return parseMade(f)
}

// parseMade skips damaged lines, and names that lead out of the directory.
func parseMade(r io.Reader) (map[string]share, error) {
	files := make(map[string]share)
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var name string
		var s share
		if _, err := fmt.Sscanf(lines.Text(), "%d %q %q", &s.from, &name, &s.pipeline); err != nil || s.from < mixed || !filepath.IsLocal(name) {
			continue
		}
		if before, known := files[name]; s.from == 0 || !known {
			files[name] = s
		} else if before.pipeline != s.pipeline {
			files[name] = share{from: mixed}
		}
	}
	return files, lines.Err()
}
