package write

// This file is about --from-start: each sink of files takes back what it has written, and nothing else.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/zeebo/xxh3"

	"weir/internal/base/glob"
	"weir/internal/base/series"
	"weir/internal/base/wholefile"
	"weir/internal/connector"
)

// Forget implements connector.Forgetter.
func (s *file) Forget(_ context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	if err := cmp.Or(s.Close(), s.open()); err != nil {
		return err
	}
	length, err := s.f.Size()
	if err != nil {
		return s.failed(err)
	}
	from, err := s.ownFrom(length)
	if from != length && !s.cfg.Append { // A first run would replace the file too.
		from = 0
	}
	switch {
	case err != nil || length == 0:
	case from == length && (s.cfg.Append || s.cfg.feed.Continues):
		say("leaves the text of " + s.cfg.Path + ", which it has not written")
	case from == 0:
		say("empties " + s.cfg.Path)
		err = errors.Join(s.f.Truncate(0), s.f.Sync())
	case from != length:
		err = cutBack(s.cfg.Path, from, say)
	}
	if err = cmp.Or(err, removeAll(s.journal.path)); err != nil {
		return s.failed(err)
	}
	return nil
}

// ownFrom returns the offset from which a file of that length has only text of the sink, or mixed. The note of the journal has it.
func (s *file) ownFrom(length int64) (int64, error) {
	_, last, _, err := s.journal.replay()
	switch {
	case err != nil:
		return mixed, err
	case length == 0, last == nil && !s.journal.damaged:
		return length, nil
	}
	from, err := strconv.ParseInt(string(s.journal.note), 10, 64)
	if err != nil || last == nil || from < 0 || from > length || length > last.end {
		return mixed, nil
	}
	return from, nil
}

// noteOwnFrom sets what ownFrom reads. The next rewrite of the journal stores it.
func (s *file) noteOwnFrom(from int64) {
	if !s.ofSeries {
		s.journal.note = strconv.AppendInt(nil, from, 10)
	}
}

// Forget implements connector.Forgetter.
func (s *fileSeries) Forget(ctx context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.take(); err != nil {
		return err
	}
	_ = s.mend(ctx) // It finds the last number. A damaged journal goes too.
	s.release()
	if err := s.made.begin(s.madeEarlier); err != nil {
		return DiskFailed(s.path, err)
	}
	return s.made.forget(s.names, s.hidden+".seen", say)
}

// madeEarlier returns the files that a series without a list has written. Without {n}, it may have appended to those of others.
func (s *fileSeries) madeEarlier() map[string]int64 {
	files, numberOf := make(map[string]int64), s.names.Numbers()
	for _, name := range fitting(s.dir, s.names) {
		if n := numberOf(name); n > 0 && n <= s.at.Number {
			files[name] = 0
		} else if n == 0 && s.part.journal.note != nil {
			files[name] = mixed
		}
	}
	return files
}

// Forget implements connector.Forgetter.
func (s *partFiles) Forget(_ context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	if err := s.take(); err != nil {
		return err
	}
	_ = s.manifest.load() // A damaged manifest goes too.
	err = s.made.begin(s.madeEarlier)
	if err = cmp.Or(err, removeAll(glob.In(s.dir, filepath.Base(s.manifest.path)+".*")...)); err != nil { // These are staged or hidden.
		return DiskFailed(s.cfg.Template, err)
	}
	return s.made.forget(s.names, s.manifest.path, say)
}

// madeEarlier returns the files that a sink without a list has written.
func (s *partFiles) madeEarlier() map[string]int64 {
	m, files := &s.manifest, make(map[string]int64)
	if m.Commit == 0 {
		return files
	}
	numberOf := s.names.Numbers()
	for _, name := range fitting(s.dir, s.names) {
		_, written := m.Files[xxh3.HashString(name)]
		switch n := numberOf(name); {
		case written && (s.cfg.Append || s.cfg.Series("").Rotates()):
			files[name] = mixed
		case written, n > 0 && n <= m.Number:
			files[name] = 0
		}
	}
	return files
}

// forget takes back all files of the list. Then it removes the journal or manifest at seen, and last the list.
func (m *made) forget(names series.Series, seen string, say func(string)) error {
	files, err := m.load()
	others := slices.DeleteFunc(fitting(m.dir, names), func(name string) bool {
		_, ours := files[name]
		return ours
	})
	removed, dirs := 0, make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(m.dir, name)
		if info, gone := os.Stat(path); err != nil || gone != nil || !info.Mode().IsRegular() {
			continue
		}
		if files[name] != 0 {
			err = cutBack(path, files[name], say)
			continue
		}
		err = os.Remove(path)
		removed++
		dir := filepath.Dir(path)
		for dir != m.dir && os.Remove(dir) == nil { // Only an empty directory goes.
			delete(dirs, dir)
			dir = filepath.Dir(dir)
		}
		dirs[dir] = true
	}
	for dir := range dirs {
		err = cmp.Or(err, wholefile.SyncDir(dir))
	}
	if err == nil {
		err = removeAll(seen, m.path)
	}
	if err != nil {
		return DiskFailed(m.dir, err)
	}
	if removed > 0 {
		say(fmt.Sprintf("removes the files that it has written as %s, %d in all", filepath.Join(m.dir, names.Shown()), removed))
	}
	for i, name := range others {
		others[i] = filepath.Join(m.dir, name)
	}
	if len(others) > 0 {
		say("leaves the files that it has not written: " + connector.Some(others))
	}
	return nil
}

// cutBack cuts the sink's text off a file that began with that of others. A mixed file is renamed instead.
func cutBack(path string, from int64, say func(string)) error {
	if from == mixed {
		for i := 1; ; i++ {
			if other := fmt.Sprintf("%s.%d", path, i); !(systemDisk{}).Has(other) {
				say(fmt.Sprintf("renames %s to %s, since it may have lines that weir has not written", path, other))
				return wholefile.Rename(path, other, true)
			}
		}
	}
	m := manifest{disk: systemDisk{}}
	return m.with(path, func(f File, size int64) error {
		say(fmt.Sprintf("cuts %s back to the %d bytes that weir has not written", path, min(from, size)))
		return errors.Join(f.Truncate(min(from, size)), f.Sync())
	})
}

// removeAll removes files of one directory durably and in their order, as far as they exist.
func removeAll(paths ...string) error {
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if len(paths) == 0 {
		return nil
	}
	return wholefile.SyncDir(filepath.Dir(paths[0]))
}

// fitting returns the files below dir that have a name of the series, relative to dir.
func fitting(dir string, names series.Series) []string {
	fits := series.Matcher(names.Name)
	return slices.DeleteFunc(systemDisk{}.Find(dir, names), func(name string) bool { return !fits(name) })
}
