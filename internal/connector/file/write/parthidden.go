package write

// This file is about files that cannot grow and have no {n}. Whoever finds one takes it for the whole result. So if the sink ends
// with its input, the rows are stored in a hidden file, which gets its name at Close.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
)

// hides reports whether files get their names at Close. A node that keeps the files of earlier runs outlives its pipelines.
func (s *partFiles) hides() bool { return s.complete && !s.numbered && !s.cfg.Endless && !s.cfg.Keep }

func (s *partFiles) hiddenName(name string) string {
	return fmt.Sprintf("%s.%x", filepath.Base(s.manifest.path), xxh3.HashString128(name).Bytes())
}

// CheckNoHiddenOutput returns an error if a closed sink has left rows in a hidden file, as when it was killed after its last ack.
func CheckNoHiddenOutput(template string) error {
	dir, below := locate(fileseries.Series{Name: template})
	hidden := glob.FindIn(dir, manifestName(below)+"."+strings.Repeat("[0-9a-f]", 32))
	if len(hidden) == 0 {
		return nil
	}
	return fmt.Errorf("rows of %s are still in %s, which could not be renamed: run again", template, hidden[0])
}

// storedAs returns the name under which the next commit stores a file.
func (s *partFiles) storedAs(name string) string {
	if !s.hides() {
		return name
	}
	m := &s.manifest
	if m.Hidden == nil {
		m.Hidden = make(map[string]bool)
	}
	m.Hidden[name] = true
	return s.hiddenName(name)
}

// reveal gives the hidden files of a mended sink their names.
func (s *partFiles) reveal() error {
	m := &s.manifest
	if len(m.Hidden) == 0 {
		return nil
	}
	var files []pending
	for _, name := range slices.Sorted(maps.Keys(m.Hidden)) {
		files = append(files, pending{Name: name, Replace: true})
	}
	if err := s.rename(files, func(i int) string { return s.pathOf(s.hiddenName(files[i].Name)) }); err != nil {
		return err
	}
	m.Hidden = nil
	return m.save()
}

// Close names the hidden files, also after a failure, since their rows are acked.
func (s *partFiles) Close() (err error) {
	if m := &s.manifest; s.lock != nil && s.complete && !s.numbered && m.disk.Exists(m.path) {
		err = s.finish(context.Background())
	}
	if err != nil {
		s.cfg.Log.Error("the output stays in hidden files until the sink runs again", "file", s.cfg.Template, "err", err)
	}
	return cmp.Or(err, s.parts.Close())
}

func (s *partFiles) finish(ctx context.Context) error {
	if err := s.mend(ctx); err != nil {
		return err
	}
	if err := s.reveal(); err != nil {
		return err
	}
	m := &s.manifest
	if !s.begun || len(s.seen) > 0 || s.only == "" || m.disk.Exists(s.pathOf(s.only)) {
		return nil
	}
	if m.Files[xxh3.HashString(s.only)] { // Somebody has taken it.
		return nil
	}
	empty, err := s.newRows().Finish() // No row has come.
	if err != nil {
		return err
	}
	if err := cmp.Or(s.made.add(s.only, 0), m.stage(pending{Name: s.only}, writing(empty))); err != nil {
		return err
	}
	if err := m.commit(nil); err != nil {
		return err
	}
	return s.parts.publish(ctx)
}
