package write

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// filesKnownMax is how many names without {n} a manifest has: 2 MB. A run that writes more appends to those of earlier runs.
	filesKnownMax = 1 << 16
	// joinWarnBytes is the size from which it takes longer to copy a file than to encode the rows of a Flush.
	joinWarnBytes = 64 << 20
)

// partFiles is the sink of partitions in files.
type partFiles struct {
	*parts
	dir      string            // that all files are below
	only     string            // the name, if it has no placeholders
	names    fileseries.Series // relative to dir
	made     made
	numbered bool
	lock     File       // nil when closed
	warned   bool       // of joinWarnBytes
	packings []*packing // one for each goroutine of extendAll
}

// OpenPartitioned locks the files of a template until Close. A Flush promises what a Write of OpenFile does.
func OpenPartitioned(cfg PartitionedConfig) (stream.Sink, error) {
	all := fileseries.Series{Name: cfg.Template}
	dir, below := locate(all)
	s := &partFiles{numbered: all.Numbered(), dir: dir, names: fileseries.Series{Name: below}}
	if all.Prefix() == all.Name {
		if info, err := os.Stat(all.Name); err == nil && !info.Mode().IsRegular() {
			return openPartStream(cfg)
		}
		s.only = below
	}
	s.parts = newParts(cfg, below)
	s.target = s
	s.manifest.path = filepath.Join(dir, manifestName(below))
	s.made = madeOf(s.manifest.disk, dir, below, ownerOf(cfg.SinkEnv))
	if err := s.take(); err != nil {
		return nil, err
	}
	return s, nil
}

// locate splits a template into the directory that all its files are below, and the rest.
func locate(all fileseries.Series) (dir, below string) {
	path := all.Name
	if all.Prefix() != path {
		dir, rest := all.Split()
		return dir, rest.Name
	}
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	return filepath.Dir(path), filepath.Base(path)
}

func manifestName(below string) string {
	return fmt.Sprintf(".weir.%016x.seen", xxh3.HashString(below))
}

func (s *partFiles) take() (err error) {
	if s.lock == nil {
		s.lock, err = lockSeries(s.manifest.disk, strings.TrimSuffix(s.manifest.path, ".seen"), s.cfg.Template)
	}
	return err
}

// Path is the name with its placeholders.
func (s *partFiles) Path() string { return s.cfg.Template }

// Begin mends the files. A fresh run forgets what was seen.
func (s *partFiles) Begin(ctx context.Context, fresh bool) error {
	if err := s.take(); err != nil {
		return err
	}
	err := s.mend(ctx)
	if err == nil && (fresh || !s.hides()) {
		err = s.reveal()
	}
	if err == nil {
		err = s.made.begin(s.madeEarlier)
	}
	if err == nil && fresh {
		err = s.beginRun()
	}
	if err == nil {
		err = s.manifest.save()
	}
	if err == nil {
		err = s.start(ctx)
	}
	return s.failed(err)
}

// beginRun decides what becomes of the files of earlier runs. If the sink has only one, it does that now, since no line may come.
func (s *partFiles) beginRun() error {
	m := &s.manifest
	m.Seen = nil
	for hash := range m.Files {
		m.Files[hash] = false
	}
	rotates := s.cfg.Series("").Rotates()
	m.Start = startOf(FileConfig{Append: s.cfg.Append || rotates, Keep: s.cfg.Keep, feed: s.cfg.Feed}, true, true)
	if m.Start == startAppend || m.Start == startContinue {
		m.Start = ""
	}
	if m.Start != "" || s.numbered || s.only != "" && !m.disk.Exists(s.pathOf(s.only)) {
		m.Schema = nil
	}
	if s.only == "" {
		return nil
	}
	path := s.pathOf(s.only)
	switch kept, err := s.claim(s.only); {
	case err != nil || kept:
		return err
	case !s.complete && s.format.packing == nil:
		s.own(s.only)
		return cmp.Or(s.made.add(s.only, 0), m.create(path, writing(nil)), m.sync([]string{path}, nil))
	case m.disk.Exists(path):
		return m.disk.Remove(path)
	}
	return nil
}

func (s *partFiles) pathOf(name string) string { return filepath.Join(s.dir, name) }

// claim reports whether a file without {n} is there, and keeps its lines. Otherwise the caller may replace it.
func (s *partFiles) claim(name string) (kept bool, _ error) {
	m, path := &s.manifest, s.pathOf(name)
	switch thisRun, ours := m.Files[xxh3.HashString(name)]; {
	case !m.disk.Exists(path):
		return false, nil
	case thisRun || m.Start == "":
		return true, nil
	case s.cfg.Append && (m.Start == startRefuse || !ours): // It is the remedy of the next two cases, and may come after the start.
		return true, nil
	case m.Start == startRefuse:
		return false, refuseStart(path)
	case !ours && s.only == "": // A record must not be able to destroy any file.
		return false, &stream.ConfigError{Err: fmt.Errorf("%s exists, and this sink has not written it: move it away, or write append: true", path)}
	case m.Start == startRename:
		for i := 1; ; i++ {
			if other := fmt.Sprintf("%s.%d", path, i); !m.disk.Exists(other) {
				s.cfg.Log.Warn("the output is of another run: it is kept under another name", "file", path, "kept", other)
				return false, m.disk.Rename(path, other)
			}
		}
	}
	return false, nil
}

// own notes that this run writes a file without {n}.
func (s *partFiles) own(name string) {
	m := &s.manifest
	if len(m.Files) >= filesKnownMax {
		m.Files = nil
		m.Start = ""
	}
	if m.Files == nil {
		m.Files = make(map[uint64]bool)
	}
	m.Files[xxh3.HashString(name)] = true
}

// stage notes the sizes of the files that grow, and then writes.
func (s *partFiles) stage(ctx context.Context, all []*partition) error {
	m, now := &s.manifest, time.Now()
	if err := m.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	if len(m.Hidden) == 0 {
		if err := s.made.tidy(); err != nil {
			return err
		}
	}
	m.Undo = make(map[string]int64)
	for _, p := range all {
		if err := s.choose(ctx, p, now); err != nil {
			return err
		}
	}
	if len(m.Undo) > 0 {
		if err := m.save(); err != nil {
			return err
		}
	}
	bodies, err := s.extendAll(all)
	if err != nil {
		return err
	}
	for i, p := range all {
		if err := s.write(p, bodies[i], now); err != nil {
			return err
		}
	}
	return nil
}

// choose sets the file to which a partition adds, if there is one.
func (s *partFiles) choose(ctx context.Context, p *partition, now time.Time) error {
	m := &s.manifest
	if m.Hidden[p.name] {
		p.open = s.hiddenName(p.name)
	}
	if p.open != "" && (!p.ends.IsZero() && !now.Before(p.ends) || !m.disk.Exists(s.pathOf(p.open))) {
		p.open = ""
	}
	known := p.open != ""
	if !known && !s.numbered {
		if kept, err := s.claim(p.name); !kept {
			return err
		}
		p.open = p.name
		p.ends = time.Time{}
		if s.complete {
			return s.made.add(p.name, mixed)
		}
	}
	if p.open == "" || s.complete && p.open != s.hiddenName(p.name) {
		return nil
	}
	return m.with(s.pathOf(p.open), func(f File, size int64) (err error) {
		if !known && size > 0 {
			size, err = s.adopt(ctx, f, p.open)
		}
		if !known && err == nil {
			err = s.made.add(p.open, size)
		}
		m.Undo[p.open] = size
		return err
	})
}

// adopt checks that lines can follow those of a file, and returns its size.
func (s *partFiles) adopt(ctx context.Context, f File, name string) (int64, error) {
	path := s.pathOf(name)
	if s.cfg.CSV && !s.format.heads(io.NewSectionReader(f, 0, math.MaxInt64)) {
		return 0, &stream.ConfigError{Err: fmt.Errorf("%s has other columns than %.200s: move it away, or name its columns in header",
			path, bytes.TrimSpace(s.format.header))}
	}
	if s.manifest.Files[xxh3.HashString(name)] {
		return f.Size()
	}
	size, err := (&file{Format: s.format, cfg: FileConfig{Path: path}, f: f}).end(ctx, true)
	if err != nil {
		return 0, err
	}
	return size, cmp.Or(f.Truncate(size), f.Sync())
}

// extendAll calls extend for each partition, on several cores.
func (s *partFiles) extendAll(all []*partition) ([][][]byte, error) {
	bodies := make([][][]byte, len(all))
	workers := workersFor(len(all))
	for len(s.packings) < workers {
		s.packings = append(s.packings, packingOf(cmp.Or(s.only, s.cfg.Template)))
	}
	var g errgroup.Group
	for first := range workers {
		format := s.format
		format.packing = s.packings[first]
		g.Go(func() (err error) {
			for i := first; i < len(all) && err == nil; i += workers {
				bodies[i], err = s.extend(all[i], format)
			}
			return err
		})
	}
	return bodies, g.Wait()
}

// extend adds to the open file of a partition what fits, and returns the rest as new files.
func (s *partFiles) extend(p *partition, format Format) (bodies [][]byte, _ error) {
	if p.open == "" || s.complete {
		return s.outputs(format, p.data), nil
	}
	err := s.manifest.with(s.pathOf(p.open), func(f File, size int64) error {
		tail, rest := format.FitLines(p.data[0], s.limit-size, size == 0)
		bodies = s.outputs(format, [][]byte{rest})
		_, err := f.WriteAt(tail, size)
		return err
	})
	return bodies, err
}

// write stages the new files of a partition.
func (s *partFiles) write(p *partition, bodies [][]byte, now time.Time) error {
	m := &s.manifest
	if !s.numbered {
		s.own(p.name)
	}
	if p.open != "" && s.complete {
		return s.join(p)
	}
	if p.open != "" {
		m.unsynced = append(m.unsynced, s.pathOf(p.open))
	}
	for _, body := range bodies {
		name := s.storedAs(p.name)
		for taken := s.numbered; taken; taken = m.disk.Exists(s.pathOf(name)) {
			m.Number++
			name = fileseries.WithNumber(p.name, m.Number)
		}
		listed := p.name // A hidden file gets this name later.
		if s.numbered {
			listed = name
		}
		if err := s.made.add(listed, 0); err != nil {
			return err
		}
		if err := m.stage(pending{Name: name, Replace: !s.numbered && m.disk.Exists(s.pathOf(name))}, writing(body)); err != nil {
			return err
		}
		if !s.complete {
			p.open = name
			p.ends = s.periodEnd(now)
		}
	}
	return nil
}

// join adds the new rows to a complete file.
func (s *partFiles) join(p *partition) error {
	var more []*io.SectionReader
	for _, data := range p.data {
		more = append(more, io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data))))
	}
	return s.manifest.with(s.pathOf(p.open), func(f File, size int64) error {
		err := s.extendOrCopy(p, f, size, more)
		if _, ofDisk := errors.AsType[syscall.Errno](err); err != nil && !ofDisk {
			return &stream.ConfigError{Err: fmt.Errorf("no rows can be added to %s: %w", s.pathOf(p.name), err)}
		}
		return err
	})
}

// extendOrCopy lets only a hidden file grow in place, since nobody reads that. Of any other it stages a copy.
func (s *partFiles) extendOrCopy(p *partition, f File, size int64, more []*io.SectionReader) error {
	m, encoding, old := &s.manifest, s.encoding.(connector.FileEncoding), io.NewSectionReader(f, 0, size)
	if _, undoable := m.Undo[p.open]; undoable {
		tail, err := encoding.AppendableSuffix(old, more)
		if err != nil {
			return err
		}
		if tail != nil {
			p.copied = false
			m.unsynced = append(m.unsynced, s.pathOf(p.open))
			_, err = f.WriteAt(tail, size)
			return err
		}
	}
	if size > joinWarnBytes && !s.warned && p.copied {
		s.warned = true
		s.cfg.Log.Warn("the output is copied whenever rows are added, which gets slow: put {n} in its name", "file", s.pathOf(p.name))
	}
	p.copied = true
	if size > 0 {
		more = slices.Insert(more, 0, old)
	}
	return m.stage(pending{Name: s.storedAs(p.name), Replace: true}, func(w io.Writer) error { return encoding.Join(w, more) })
}

func (s *partFiles) publish(context.Context) error {
	m := &s.manifest
	return s.rename(m.Pending, func(i int) string { return m.stagedPath(m.Commit, i) })
}

// rename moves files to their names durably, unless that is done.
func (s *partFiles) rename(files []pending, pathOf func(i int) string) error {
	m := &s.manifest
	unsynced := m.disk
	if _, real := m.disk.(systemDisk); real {
		unsynced = systemDisk{hasty: true} // All directories are synced at the end.
	}
	dirs := make(map[string]bool)
	for i, p := range files {
		from, to := pathOf(i), s.pathOf(p.Name)
		switch staged, named := m.disk.Exists(from), m.disk.Exists(to); {
		case staged && named && !p.Replace:
			return &stream.ConfigError{Err: fmt.Errorf("%s has appeared while the sink wrote a file of that name: move it away", to)}
		case staged:
			if err := cmp.Or(unsynced.MkdirAll(filepath.Dir(to)), m.disk.Rename(from, to)); err != nil {
				return err
			}
		case !named: // Somebody has taken it.
			continue
		}
		dirs[s.dir] = true
		for dir := filepath.Dir(to); !dirs[dir]; dir = filepath.Dir(dir) {
			dirs[dir] = true
		}
	}
	return m.sync(nil, slices.Collect(maps.Keys(dirs)))
}

func (s *partFiles) close() error {
	lock := s.lock
	s.lock = nil
	if lock == nil {
		return nil
	}
	return lock.Close()
}
