package write

// This file hides the Parquet files of a partitioned sink until they are complete.
//
// The sink derives its file names from a template. If the template has the placeholder {n}, a running number, the output
// is a series of numbered files. Without it, anybody who finds a file assumes that it holds the complete result. So if
// the sink's input is bounded, the rows accumulate in a hidden file, which is renamed to its final name at Close. The
// sink's manifest, a file that describes its last commit, lists the files that are still hidden.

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
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/fileseries"
)

// hidesUntilClose reports whether the files stay hidden until Close. That applies only to Parquet files, which cannot be
// appended to (immutableFiles). Files are not hidden if Close may never come: if the input is unbounded (Endless), or if
// the node is long-running. The sink recognizes a long-running node by cfg.Keep, the setting that preserves the files of
// earlier runs, because no other node sets it.
func (s *partitionedFileSink) hidesUntilClose() bool {
	return s.immutableFiles && !s.hasRunningNumber && !s.cfg.Endless && !s.cfg.Keep
}

// keepsPreviousFiles reports whether the files of an earlier run stay until this one has succeeded. The rows of a failed run
// may then be dropped, because the next run makes them again.
func (s *partitionedFileSink) keepsPreviousFiles() bool {
	return s.hidesUntilClose() && s.cfg.IsRepeatable && !s.cfg.Append
}

// AbandonOutput tells the sink before Close that its pipeline has failed.
func (s *partitionedFileSink) AbandonOutput() { s.hasFailed = true }

// discardHidden deletes the hidden files. The caller must first have called recoverOutputs.
func (s *partitionedFileSink) discardHidden() error {
	m := &s.manifest
	for name := range m.Hidden {
		if path := s.pathOf(s.manifest.hiddenName(name)); m.disk.Exists(path) {
			if err := m.disk.Remove(path); err != nil {
				return err
			}
		}
		m.Schema = nil // The schema belongs to the discarded rows.
	}
	m.Hidden = nil
	return m.save()
}

// hiddenName returns the name under which a file is stored while it is hidden.
func (m *manifest) hiddenName(name string) string {
	return fmt.Sprintf("%s.%x", filepath.Base(m.path), xxh3.HashString128(name).Bytes())
}

// CheckNoHiddenOutput returns an error if a closed sink has left rows in a hidden file, which happens if the sink is
// killed after its last ack.
func CheckNoHiddenOutput(template string) error {
	dir, relName := splitTemplate(fileseries.Series{Name: template})
	hidden := glob.FindIn(dir, manifestName(relName)+"."+strings.Repeat("[0-9a-f]", 32))
	if len(hidden) == 0 {
		return nil
	}
	return fmt.Errorf("rows of %s are still in %s, which could not be renamed: run again", template, hidden[0])
}

// storageName returns the name under which the next commit stores a file. As a side effect, if that is a hidden name, it
// lists the file as hidden in the manifest.
func (s *partitionedFileSink) storageName(name string) string {
	if !s.hidesUntilClose() {
		return name
	}
	m := &s.manifest
	if m.Hidden == nil {
		m.Hidden = make(map[string]bool)
	}
	m.Hidden[name] = true
	return s.manifest.hiddenName(name)
}

// publishHidden renames the hidden files to their final names. The caller must first have called recoverOutputs, which
// loads the manifest and completes or rolls back an interrupted Flush.
func (s *partitionedFileSink) publishHidden() error {
	m := &s.manifest
	if len(m.Hidden) == 0 {
		return nil
	}
	var files []stagedFile
	for _, name := range slices.Sorted(maps.Keys(m.Hidden)) {
		files = append(files, stagedFile{Name: name, Replace: true})
	}
	if err := s.sealHidden(); err != nil {
		return err
	}
	if err := s.renameIntoPlace(files, func(i int) string { return s.pathOf(s.manifest.hiddenName(files[i].Name)) }); err != nil {
		return err
	}
	m.Hidden = nil
	return m.save()
}

// Close publishes the hidden files. After a failure, it does so only if their rows would otherwise be lost.
func (s *partitionedFileSink) Close() (err error) {
	// The sink holds its lock file only while it is open, so a second Close skips this step.
	if m := &s.manifest; s.lock != nil && s.immutableFiles && !s.hasRunningNumber && m.disk.Exists(m.path) {
		err = s.finalizeOutputs(context.Background())
	}
	if err != nil {
		s.cfg.Log.Error("the output stays in hidden files until the sink runs again", "file", s.cfg.Template, "err", err)
	}
	closeErr := s.partitionedSink.Close()
	return cmp.Or(err, closeErr)
}

// finalizeOutputs publishes the hidden files. If the sink has a single output and received no rows, it writes a valid
// file without rows there.
func (s *partitionedFileSink) finalizeOutputs(ctx context.Context) error {
	if err := s.recoverOutputs(ctx); err != nil {
		return err
	}
	switch {
	case s.hasFailed && s.keepsPreviousFiles():
		return s.discardHidden()
	case s.hasFailed && s.hidesUntilClose() && s.cfg.RunHasDataDir: // The next run continues the hidden files.
		return nil
	}
	if err := s.publishHidden(); err != nil {
		return err
	}
	m := &s.manifest
	// Write an empty file only if all of these conditions hold:
	//
	//   - The sink has started.
	//   - No rows are waiting for a Flush. Every Write adds an element to dedupUpdates, which stays there until then.
	//   - The template has no placeholders, and so yields just one file name, singleName.
	//   - No file of that name exists, except for one that this run has yet to replace.
	if !s.started || len(s.dedupUpdates) > 0 || s.singleName == "" || m.disk.Exists(s.pathOf(s.singleName)) && !s.keepsPreviousFiles() {
		return nil
	}
	// m.Files tells, by the hash of a name, whether the sink has written that file in this run. If so, the output was not
	// empty, and the file is missing only because another process has moved it away.
	if m.Files[xxh3.HashString(s.singleName)] {
		return nil
	}
	if s.cfg.InputTypes && s.inferringColumns && s.loadInputTables(ctx) == nil {
		_ = s.chooseSchema(nil, nil) // Without rows, inputs that disagree do no harm.
	}
	empty, err := s.emptyFile(ctx) // No row has arrived.
	if err != nil {
		return err
	}
	// Record that the sink wrote all of this file, from offset 0, so that --from-start knows what to remove. Then write it
	// under a temporary name.
	file := stagedFile{Name: s.singleName, Replace: s.keepsPreviousFiles()}
	if err := s.writtenFiles.add(s.singleName, 0); err != nil {
		return err
	}
	if err := m.stage(file, diskio.WriteBytes(empty)); err != nil {
		return err
	}
	// There are no records, so the commit does not update the dedup set.
	if err := m.commit(nil); err != nil {
		return err
	}
	return s.partitionedSink.publish(ctx) // renames the committed file to its final name
}
