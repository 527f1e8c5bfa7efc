package write

// This file is about --from-start: each sink of files takes back what it has written, and nothing else.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
)

// These are the reasons to rename a file.
const (
	whyMixed    = "it may have lines that this pipeline has not written"
	whyFleeting = "a tap cannot give its lines again"
	whyReplaced = "the sink no longer appends"
)

// ClaimPreviousOutput has Forget also take back what the pipeline has written under its former name.
func (s *fileSeries) ClaimPreviousOutput(pipeline string) { s.made.former = pipeline }

// ClaimPreviousOutput has Forget also take back what the pipeline has written under its former name.
func (s *partFiles) ClaimPreviousOutput(pipeline string) { s.made.former = pipeline }

// ClearState implements connector.StateClearer.
func (s *file) ClearState(_ context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	if err := cmp.Or(s.Close(), s.open()); err != nil {
		return err
	}
	length, err := s.f.Size()
	if err != nil {
		return s.failed(err)
	}
	from, err := s.ownFrom(length)
	replaces := !s.cfg.Append && !s.cfg.feed.Continues // The next run empties whatever has this name.
	noted := len(s.journal.note) > 0
	switch {
	case err != nil || length == 0:
	case from == length && !replaces:
		say("leaves the text of " + s.cfg.Path + ", which it has not written")
	case s.cfg.feed.Fleeting && from != length:
		err = setAside(s.cfg.Path, keptOf(from, replaces), whyFleeting, say)
	case from == 0, !noted && !s.cfg.Append: // A first run would replace the file too.
		say("empties " + s.cfg.Path)
		err = errors.Join(s.f.Truncate(0), s.f.Sync())
	case from == mixed:
		err = setAside(s.cfg.Path, 0, whyMixed, say)
	default:
		if err = cutBack(s.cfg.Path, from, say); err == nil && replaces {
			err = setAside(s.cfg.Path, 0, whyReplaced, say)
		}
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
	digits, _, _ := strings.Cut(string(s.journal.note), " ")
	from, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || last == nil || s.ofAnother() || from < 0 || from > length || length > last.end {
		return mixed, nil
	}
	return from, nil
}

// ofAnother reports whether the note of the journal names another pipeline.
func (s *file) ofAnother() bool {
	_, pipeline, named := strings.Cut(string(s.journal.note), " ")
	return named && !s.ofSeries && pipeline != s.cfg.pipeline
}

// noteOwnFrom sets what ownFrom reads. The next rewrite of the journal stores it.
func (s *file) noteOwnFrom(from int64) {
	if !s.ofSeries {
		s.journal.note = fmt.Appendf(nil, "%d %s", from, s.cfg.pipeline)
	}
}

// ClearState implements connector.StateClearer.
func (s *fileSeries) ClearState(ctx context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.take(); err != nil {
		return err
	}
	_ = s.mend(ctx) // It finds the last number. A damaged journal goes too.
	s.release()
	if err := s.made.begin(s.madeEarlier); err != nil {
		return ClassifyDiskError(s.path, err)
	}
	return s.made.forget(s.names, s.hidden+".seen", false, say)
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

// ClearState implements connector.StateClearer.
func (s *partFiles) ClearState(ctx context.Context, say func(string)) (err error) {
	defer func() { err = cmp.Or(err, s.Close()) }()
	if err := s.take(); err != nil {
		return err
	}
	if s.mend(ctx) == nil { // A damaged manifest goes too.
		if err := s.reveal(); err != nil { // Hidden rows are acked, and may have to stay.
			return ClassifyDiskError(s.cfg.Template, err)
		}
	}
	err = s.made.begin(s.madeEarlier)
	if err = cmp.Or(err, removeAll(glob.FindIn(s.dir, filepath.Base(s.manifest.path)+".*")...)); err != nil { // These are staged.
		return ClassifyDiskError(s.cfg.Template, err)
	}
	replaces := !s.cfg.Append && !s.cfg.Feed.Continues && !s.cfg.Series("").Rotates()
	return s.made.forget(s.names, s.manifest.path, replaces, say)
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

// forget takes back the pipeline's files in the list. Then it removes the journal or manifest at seen, and last their lines in the list.
// replaces says that the next run does not append to a file that it finds.
func (m *made) forget(names fileseries.Series, seen string, replaces bool, say func(string)) error {
	files, err := m.load()
	theirs := maps.Clone(files)
	maps.DeleteFunc(theirs, func(_ string, s share) bool { return slices.Contains([]string{"", m.pipeline, m.former}, s.pipeline) })
	for name := range theirs {
		delete(files, name)
		if name == names.Name { // It is the sink's only file, so it is treated as a plain one.
			files[name] = share{from: mixed}
			delete(theirs, name)
		}
	}
	others := slices.DeleteFunc(fitting(m.dir, names), func(name string) bool {
		_, ours := files[name]
		return ours
	})
	removed, dirs := 0, make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path, from := filepath.Join(m.dir, name), files[name].from
		info, gone := os.Stat(path)
		if err != nil || gone != nil || !info.Mode().IsRegular() || from > 0 && info.Size() <= from && !replaces {
			continue
		}
		if why := m.whyKept(from, replaces); why != "" {
			err = setAside(path, keptOf(from, replaces), why, say)
			continue
		}
		if from > 0 {
			err = cutBack(path, from, say)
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
		err = cmp.Or(err, atomicfile.SyncDir(dir))
	}
	if err == nil {
		err = removeAll(seen)
	}
	if err == nil && len(theirs) > 0 {
		err = m.save(theirs)
	} else if err == nil {
		err = removeAll(m.path)
	}
	if err != nil {
		return ClassifyDiskError(m.dir, err)
	}
	if removed > 0 {
		say(fmt.Sprintf("removes the files that it has written as %s, %d in all", filepath.Join(m.dir, names.Shown()), removed))
	}
	for i, name := range others {
		others[i] = filepath.Join(m.dir, name)
	}
	if len(others) > 0 {
		say("leaves the files that it has not written: " + connector.FormatNames(others))
	}
	return nil
}

// whyKept says why a file with the sink's text from an offset on must be renamed, or returns "" if that text may be destroyed.
func (o owner) whyKept(from int64, replaces bool) string {
	switch {
	case o.fleeting:
		return whyFleeting
	case from == mixed, o.appends:
		return whyMixed
	case from > 0 && replaces:
		return whyReplaced
	}
	return ""
}

// keptOf returns how many bytes stay under the name of a file that is set aside: those of others, unless the next run replaces them.
func keptOf(from int64, replaces bool) int64 {
	if replaces {
		return 0
	}
	return max(from, 0)
}

// setAside renames a file, and then copies its first bytes back to the old name, if some are to be kept there.
func setAside(path string, kept int64, why string, say func(string)) error {
	other := path + ".1"
	for i := 2; (systemDisk{}).Exists(other); i++ {
		other = fmt.Sprintf("%s.%d", path, i)
	}
	say(fmt.Sprintf("renames %s to %s, since %s", path, other, why))
	if err := atomicfile.Rename(path, other, true); err != nil || kept == 0 {
		return err
	}
	say(fmt.Sprintf("leaves in %s the %d bytes that it had before", path, kept))
	m := manifest{disk: systemDisk{}}
	return m.with(other, func(old File, _ int64) error {
		info, err := os.Stat(other)
		if err != nil {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm())
		if err != nil {
			return err
		}
		_, err = io.Copy(f, io.NewSectionReader(old, 0, kept))
		return errors.Join(err, f.Sync(), f.Close())
	})
}

// cutBack cuts the sink's text off a file that began with that of others.
func cutBack(path string, from int64, say func(string)) error {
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
	return atomicfile.SyncDir(filepath.Dir(paths[0]))
}

// fitting returns the files below dir that have a name of the series, relative to dir.
func fitting(dir string, names fileseries.Series) []string {
	fits := fileseries.Matcher(names.Name)
	return slices.DeleteFunc(systemDisk{}.Find(dir, names), func(name string) bool { return !fits(name) })
}
