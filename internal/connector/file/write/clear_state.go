package write

// This file implements --from-start, the flag that discards a pipeline's state so that it runs again from the beginning.
// Each file sink removes the output that it has written, and nothing else. A sink therefore tracks, for each file, the
// offset from which the content is its own:
//
//   - If the offset is 0, the sink created the file, and deletes or empties it.
//   - If the offset is positive, the sink appended to somebody else's text, and truncates the file there.
//   - If the offset is the special value mixedOwnership, somebody else's text may be anywhere in the file, so the file is
//     renamed to a backup.
//
// A file is also renamed if the taps cannot replay their input, or if the caller has found input missing (keepOutput),
// because the file may be the only copy of those records.
//
// There are three file sinks. A fileSink writes a single file, and keeps the offset in its journal. A rotatingSink starts
// a new file by size or by time, and a partitionedFileSink chooses a file for each line. These two name their files after
// a template, which may contain the running number {n}. They keep the offsets in a list on disk, writtenFiles.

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
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/fileseries"
)

// The reasons for renaming a file to a backup instead of deleting its text, as they are shown to the user.
const (
	reasonMixedOwnership  = "it may have lines that this pipeline has not written"
	reasonNotReplayable   = "a tap cannot read its lines again"
	reasonInputMissing    = "some of its input may no longer exist"
	reasonStream          = "its input is a stream, which may have lost those lines"
	reasonNoLongerAppends = "the sink no longer appends"
)

// ClaimPreviousOutput tells the sink the former name of a renamed pipeline, so that ClearState also removes the files
// that were written under that name. It is unrelated to claims on partitions.
func (s *rotatingSink) ClaimPreviousOutput(pipeline string) {
	s.writtenFiles.previousPipeline = pipeline
}

// ClaimPreviousOutput tells the sink the former name of a renamed pipeline, like the method of rotatingSink.
func (s *partitionedFileSink) ClaimPreviousOutput(pipeline string) {
	s.writtenFiles.previousPipeline = pipeline
}

// ClearState implements connector.StateClearer.
func (s *fileSink) ClearState(ctx context.Context, report func(string)) error {
	return s.reset(ctx, false, report)
}

// ArchiveOutput implements connector.OutputArchiver.
func (s *fileSink) ArchiveOutput(ctx context.Context, report func(string)) error {
	return s.reset(ctx, true, report)
}

// ClearState implements connector.StateClearer.
func (s *rotatingSink) ClearState(ctx context.Context, report func(string)) error {
	return s.reset(ctx, false, report)
}

// ArchiveOutput implements connector.OutputArchiver.
func (s *rotatingSink) ArchiveOutput(ctx context.Context, report func(string)) error {
	return s.reset(ctx, true, report)
}

// ClearState implements connector.StateClearer.
func (s *partitionedFileSink) ClearState(ctx context.Context, report func(string)) error {
	return s.reset(ctx, false, report)
}

// ArchiveOutput implements connector.OutputArchiver.
func (s *partitionedFileSink) ArchiveOutput(ctx context.Context, report func(string)) error {
	return s.reset(ctx, true, report)
}

// reset removes the sink's text from the file, and deletes the journal.
func (s *fileSink) reset(_ context.Context, keepOutput bool, report func(string)) (err error) {
	defer closeAndKeepError(s, &err)
	if err := s.Close(); err != nil {
		return err
	}
	if err := s.openAndLock(); err != nil {
		return err
	}
	length, err := s.f.Size()
	if err != nil {
		return s.classifyError(err)
	}
	ownedFrom, err := s.ownedFrom(length)
	// willReplace is true if the next run empties any file of this name. It does not if the sink has the key "append". Nor
	// does it if a tap delivers only new lines, as a webhook or a Kafka group does.
	willReplace := !s.cfg.Append && !s.cfg.upstream.Continues
	hasMetadata := len(s.journal.metadata) > 0
	switch {
	case err != nil || length == 0:
	case ownedFrom == length && !willReplace:
		report("leaves the text of " + s.cfg.Path + ", which it has not written")
	case s.cfg.upstream.Fleeting && ownedFrom != length: // Fleeting: a tap cannot replay its input.
		err = renameToBackup(s.cfg.Path, bytesToRestore(ownedFrom, willReplace), reasonNotReplayable, s.cfg.hidesCopies, report)
	case keepOutput:
		err = renameToBackup(s.cfg.Path, bytesToRestore(ownedFrom, willReplace), reasonInputMissing, s.cfg.hidesCopies, report)
	// The sink owns the entire file, or has no record of ownership and would replace the file in a first run too.
	case ownedFrom == 0, !hasMetadata && !s.cfg.Append:
		report("empties " + s.cfg.Path)
		err = errors.Join(s.f.Truncate(0), s.f.Sync())
	case ownedFrom == mixedOwnership:
		err = renameToBackup(s.cfg.Path, 0, reasonMixedOwnership, false, report)
	default:
		if err = truncateOwnText(s.cfg.Path, ownedFrom, report); err == nil && willReplace {
			err = renameToBackup(s.cfg.Path, 0, reasonNoLongerAppends, false, report)
		}
	}
	if err == nil { // Otherwise the next attempt needs the journal, to know which text is the sink's.
		err = removeDurably(s.journal.path)
	}
	if err != nil {
		return s.classifyError(err)
	}
	return nil
}

// ownedFrom returns the offset from which the file, whose size is length, holds only this sink's text. It returns
// mixedOwnership if there is no such offset or it is unknown. The offset is stored in the journal's metadata, in the
// form "OFFSET PIPELINE".
func (s *fileSink) ownedFrom(length int64) (int64, error) {
	// The journal's last entry says where the sink's last write ended. Any text beyond that is somebody else's.
	_, lastEntry, _, err := s.journal.replay()
	switch {
	case err != nil:
		return mixedOwnership, err
	case length == 0, lastEntry == nil && !s.journal.damaged:
		return length, nil
	}
	digits, _, _ := strings.Cut(string(s.journal.metadata), " ")
	from, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || lastEntry == nil || s.belongsToOtherPipeline() || from < 0 || from > length || length > lastEntry.endOffset {
		return mixedOwnership, nil
	}
	return from, nil
}

// belongsToOtherPipeline reports whether the journal's metadata names a different pipeline. It names none if s writes the
// current file of a rotatingSink (ownedByRotatingSink), which stores its own state in the metadata instead.
func (s *fileSink) belongsToOtherPipeline() bool {
	_, pipeline, hasName := strings.Cut(string(s.journal.metadata), " ")
	return hasName && !s.ownedByRotatingSink && pipeline != s.cfg.pipeline
}

// setOwnedFrom sets the offset that ownedFrom returns. It becomes durable with the next rewrite of the journal.
func (s *fileSink) setOwnedFrom(offset int64) {
	if !s.ownedByRotatingSink {
		s.journal.metadata = fmt.Appendf(nil, "%d %s", offset, s.cfg.pipeline)
	}
}

// reset removes the files that the sink has written, and its journal.
func (s *rotatingSink) reset(ctx context.Context, keepOutput bool, report func(string)) (err error) {
	defer closeAndKeepError(s, &err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.acquireLock(); err != nil {
		return err
	}
	_ = s.recoverFiles(ctx) // Only the last value of {n} is needed. A damaged journal is removed like any other.
	s.closeCurrent()
	if err := s.writtenFiles.createIfMissing(s.inferWrittenFiles); err != nil {
		return diskio.ClassifyDiskError(s.template, err)
	}
	// The file with the suffix .seen is the journal. willReplace is false, because a later run never replaces rotating files.
	return s.writtenFiles.clearOutputs(s.series, s.hiddenPrefix+".seen", false, keepOutput, report)
}

// inferWrittenFiles reconstructs which files the sink has written, and from which offsets, if the list s.writtenFiles is
// missing. The sink has created the numbered files up to its current number. If the name template has no {n}, and the
// journal's metadata shows that the sink has run before, it may have appended to somebody else's files.
func (s *rotatingSink) inferWrittenFiles() map[string]int64 {
	files, numberOf := make(map[string]int64), s.series.Numbers() // numberOf extracts {n}, the running number, from a name.
	for _, name := range matchingFiles(s.dir, s.series) {
		if n := numberOf(name); n > 0 && n <= s.state.Number {
			files[name] = 0
		} else if n == 0 && s.current.journal.metadata != nil {
			files[name] = mixedOwnership
		}
	}
	return files
}

// reset removes the files that the sink has written, and its manifest, the
// commit record that serves a partitioned sink as a journal.
func (s *partitionedFileSink) reset(ctx context.Context, keepOutput bool, report func(string)) (err error) {
	defer closeAndKeepError(s, &err)
	if err := s.acquireLock(); err != nil {
		return err
	}
	if s.recoverOutputs(ctx) == nil { // A damaged manifest is removed like any other.
		// Parquet rows may wait in hidden files until Close. They are acked and may have to be preserved, so give those files
		// their final names.
		if err := s.publishHidden(); err != nil {
			return diskio.ClassifyDiskError(s.cfg.Template, err)
		}
	}
	if err := s.writtenFiles.createIfMissing(s.inferWrittenFiles); err != nil {
		return diskio.ClassifyDiskError(s.cfg.Template, err)
	}
	// Remove the staged files, which are new outputs that still have temporary names. Those start with the manifest's name.
	if err := removeDurably(glob.FindIn(s.dir, filepath.Base(s.manifest.path)+".*")...); err != nil {
		return diskio.ClassifyDiskError(s.cfg.Template, err)
	}
	// The next run replaces existing files, unless it appends, the files rotate, or an upstream tap (described by Feed)
	// continues from a position stored outside weir.
	willReplace := !s.cfg.Append && !s.cfg.Feed.Continues && !s.cfg.Series("").Rotates()
	if err := s.writtenFiles.clearOutputs(s.series, s.manifest.path, willReplace, keepOutput, report); err != nil {
		return err
	}
	return s.classifyError(removeDurably(s.manifest.logPath(0), s.manifest.logPath(1)))
}

// inferWrittenFiles reconstructs from the manifest which files the sink has written, and from which offsets, if the list
// s.writtenFiles is missing.
func (s *partitionedFileSink) inferWrittenFiles() map[string]int64 {
	m, files := &s.manifest, make(map[string]int64)
	if m.Commit == 0 { // Nothing was ever committed.
		return files
	}
	numberOf := s.series.Numbers()
	for _, name := range matchingFiles(s.dir, s.series) {
		_, written := m.Files[xxh3.HashString(name)]
		switch n := numberOf(name); {
		case written && (s.cfg.Append || s.cfg.Series("").Rotates()):
			files[name] = mixedOwnership
		case written, n > 0 && n <= m.Number:
			files[name] = 0
		}
	}
	return files
}

// clearOutputs deletes, truncates or renames each listed file that belongs to this pipeline. It then removes the
// journal or manifest at statePath, and finally removes those files from the list. series is the sink's name template.
// willReplace means that the next run replaces an existing file instead of appending to it.
func (l *writtenFileList) clearOutputs(series fileseries.Series, statePath string, willReplace, keepOutput bool, report func(string)) error {
	files, err := l.load()
	otherPipelines := maps.Clone(files)
	maps.DeleteFunc(otherPipelines, func(_ string, o fileOwnership) bool {
		return slices.Contains([]string{"", l.pipeline, l.previousPipeline}, o.pipeline) // "" means several pipelines, or an unnamed one.
	})
	for name := range otherPipelines {
		delete(files, name)
		if name == series.Name { // The name has no placeholders, so treat the file as a single-file sink would.
			files[name] = fileOwnership{ownedFrom: mixedOwnership}
			delete(otherPipelines, name)
		}
	}
	foreignFiles := slices.DeleteFunc(matchingFiles(l.dir, series), func(name string) bool {
		_, owned := files[name]
		return owned
	})
	removed, dirs := 0, make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path, ownedFrom := filepath.Join(l.dir, name), files[name].ownedFrom
		info, statErr := os.Stat(path)
		if err != nil || statErr != nil || !info.Mode().IsRegular() || ownedFrom > 0 && info.Size() <= ownedFrom && !willReplace {
			continue
		}
		if reason := l.reasonToPreserve(ownedFrom, willReplace, keepOutput); reason != "" {
			err = renameToBackup(path, bytesToRestore(ownedFrom, willReplace), reason, l.hidesCopies && keepOutput, report)
			continue
		}
		if ownedFrom > 0 {
			err = truncateOwnText(path, ownedFrom, report)
			continue
		}
		err = os.Remove(path)
		removed++
		dir := filepath.Dir(path)
		for dir != l.dir && os.Remove(dir) == nil { // Remove fails unless the directory is empty.
			delete(dirs, dir)
			dir = filepath.Dir(dir)
		}
		dirs[dir] = true
	}
	for dir := range dirs {
		syncErr := atomicfile.SyncDir(dir)
		err = cmp.Or(err, syncErr)
	}
	if err == nil {
		err = removeDurably(statePath)
	}
	if err == nil && len(otherPipelines) > 0 {
		err = l.save(otherPipelines)
	} else if err == nil {
		err = removeDurably(l.path)
	}
	if err != nil {
		return diskio.ClassifyDiskError(l.dir, err)
	}
	if removed > 0 {
		// The message shows the template with a * for each placeholder.
		report(fmt.Sprintf("removes the files that it has written as %s, %d in all", filepath.Join(l.dir, series.Shown()), removed))
	}
	for i, name := range foreignFiles {
		foreignFiles[i] = filepath.Join(l.dir, name)
	}
	if len(foreignFiles) > 0 {
		report("leaves the files that it has not written: " + connector.FormatNames(foreignFiles))
	}
	return nil
}

// reasonToPreserve returns why a file whose text belongs to the sink from ownedFrom on must be renamed to a backup, or
// "" if that text may be destroyed. The receiver holds the settings of the sink that keeps the list of written files.
func (sink sinkRemovalInfo) reasonToPreserve(ownedFrom int64, willReplace, keepOutput bool) string {
	switch {
	case sink.notReplayable:
		return reasonNotReplayable
	case keepOutput:
		return reasonInputMissing
	case ownedFrom == mixedOwnership, sink.appendMode: // If the sink appends, other processes may have appended to its files too.
		return reasonMixedOwnership
	case ownedFrom > 0 && willReplace:
		return reasonNoLongerAppends
	}
	return ""
}

// bytesToRestore returns how many leading bytes must remain under the original name of a file that is renamed to a
// backup. These are the bytes that others wrote, unless the next run would replace them anyway.
func bytesToRestore(ownedFrom int64, willReplace bool) int64 {
	if willReplace {
		return 0
	}
	return max(ownedFrom, 0)
}

// renameToBackup renames a file to its BackupPath. It then copies the first restoreBytes bytes, if any,
// back to the original path.
func renameToBackup(path string, restoreBytes int64, reason string, isHidden bool, report func(string)) error {
	backup := publish.BackupPath(path, isHidden, diskio.OS{}.Exists)
	report(fmt.Sprintf("renames %s to %s, since %s", path, backup, reason))
	if err := atomicfile.Rename(path, backup, true); err != nil || restoreBytes == 0 { // true: sync the directory
		return err
	}
	report(fmt.Sprintf("leaves in %s the %d bytes that it had before", path, restoreBytes))
	return diskio.WithFile(diskio.OS{}, backup, func(old diskio.File, _ int64) error {
		info, err := os.Stat(backup)
		if err != nil {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm())
		if err != nil {
			return err
		}
		_, err = io.Copy(f, io.NewSectionReader(old, 0, restoreBytes))
		return errors.Join(err, f.Sync(), f.Close())
	})
}

// truncateOwnText removes the sink's text from the end of a file that starts with somebody else's text.
func truncateOwnText(path string, ownedFrom int64, report func(string)) error {
	return diskio.WithFile(diskio.OS{}, path, func(f diskio.File, size int64) error {
		report(fmt.Sprintf("truncates %s to the %d bytes that weir has not written", path, min(ownedFrom, size)))
		return errors.Join(f.Truncate(min(ownedFrom, size)), f.Sync())
	})
}

// removeDurably removes the given files in order, skipping those that do not exist, and then syncs their directory. All
// paths must be in the same directory.
func removeDurably(paths ...string) error {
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

// matchingFiles returns the files below dir, relative to dir, whose names match the series' template.
func matchingFiles(dir string, series fileseries.Series) []string {
	matches := fileseries.Matcher(series.Name)
	return slices.DeleteFunc(diskio.OS{}.ListSeries(dir, series), func(name string) bool { return !matches(name) })
}

// closeAndKeepError closes c, and sets *err to the result unless it has an error already.
func closeAndKeepError(c io.Closer, err *error) {
	closeErr := c.Close()
	*err = cmp.Or(*err, closeErr)
}
