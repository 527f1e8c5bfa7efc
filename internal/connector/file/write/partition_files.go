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

	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// maxManifestFiles is how many file names fit into the manifest, the file in which the sink records what it has stored.
	// That many names take 2 MB. They are needed only if the name template lacks the running number {n}: a later run then
	// produces the same names, and must tell its own files from those of earlier runs. Beyond this limit the sink cannot
	// tell, so it appends to the files of earlier runs instead of replacing them.
	maxManifestFiles = 1 << 16
	// slowCopyWarnBytes is the file size above which copying a file takes longer than encoding the rows of a Flush.
	slowCopyWarnBytes = 64 << 20
)

// partitionedFileSink is a sink that distributes lines over local files. Here, a partition is the set of lines for which
// the name template, such as out/{json:app}/{n}.csv, gives the same name. {n} is a running number. The embedded
// partitionedSink buffers and encodes the lines, and its Flush calls stage and then publish to store them.
//
// A Flush appends to existing files, and stages new ones under temporary names. It commits both by replacing the
// manifest, a file that says what has been stored, and then renames the staged files.
//
// Parquet files cannot simply be appended to, so the embedded field immutableFiles is set for that format. If the
// template has no {n}, new rows are merged into the existing file instead. In a bounded run, that file stays hidden:
// each Flush commits it under a hidden name, and it gets its final name only at Close.
type partitionedFileSink struct {
	*partitionedSink
	dir        string            // the directory that contains all files
	singleName string            // the name of the only file if the template has no placeholders, otherwise ""
	series     fileseries.Series // the template, relative to dir
	// writtenFiles lists, in a file separate from the manifest, the files that the sink has written, each with the offset
	// at which the sink's output starts. "weir run --from-start", which discards earlier runs, uses it to remove their output.
	writtenFiles     writtenFileList
	hasRunningNumber bool                // the template has {n}
	lock             diskio.File         // the lock file; nil when closed
	warnedSlowCopy   bool                // the warning about slowCopyWarnBytes has been logged
	workerFormats    []textformat.Format // one for each goroutine of appendInParallel
	hasFailed        bool                // AbandonOutput was called
	// listedFiles is what checkListedAsWritten has last loaded from writtenFiles, or nil.
	listedFiles map[string]fileOwnership
	// spellings holds the names in use, by their filetable.FoldName. It is nil unless the disk ignores letter case.
	spellings map[string]string
}

// OpenPartitioned returns a partitioned sink for local files, and locks the template's files until Close. Its Flush
// gives the same durability guarantees as a Write of the single-file sink, which OpenFile returns.
func OpenPartitioned(cfg PartitionedConfig) (stream.Sink, error) {
	fullSeries := fileseries.Series{Name: cfg.Template}
	dir, relName := splitTemplate(fullSeries)
	s := &partitionedFileSink{hasRunningNumber: fullSeries.Numbered(), dir: dir, series: fileseries.Series{Name: relName}}
	if fullSeries.Prefix() == fullSeries.Name { // The literal prefix is the entire template, so there are no placeholders.
		if info, err := os.Stat(fullSeries.Name); err == nil && !info.Mode().IsRegular() {
			// The path is a pipe or a device, so write a plain stream of CSV to it.
			return openCSVStream(cfg)
		}
		s.singleName = relName
	}
	s.partitionedSink = newPartitionedSink(cfg, relName)
	s.target = s
	s.manifest.path = filepath.Join(dir, manifestName(relName))
	s.writtenFiles = newWrittenFileList(s.manifest.disk, dir, relName, newSinkRemovalInfo(cfg.SinkEnv))
	if err := s.acquireLock(); err != nil {
		return nil, err
	}
	s.warnOfEmptyValueDirs()
	return s, nil
}

// splitTemplate splits a template into the directory that contains all its files, and the name relative to that. A
// template without placeholders is resolved first, in case it is a symlink.
func splitTemplate(fullSeries fileseries.Series) (dir, relName string) {
	path := fullSeries.Name
	if fullSeries.Prefix() != path {
		dir, rest := fullSeries.Split()
		return dir, rest.Name
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return filepath.Dir(path), filepath.Base(path)
}

func manifestName(relName string) string {
	return fmt.Sprintf(".weir.%016x.seen", xxh3.HashString(relName))
}

func (s *partitionedFileSink) acquireLock() (err error) {
	if s.lock == nil {
		s.lock, err = diskio.LockSeries(s.manifest.disk, strings.TrimSuffix(s.manifest.path, ".seen"), s.cfg.Template)
	}
	return err
}

// Path returns the path template, with its placeholders.
func (s *partitionedFileSink) Path() string { return cmp.Or(s.cfg.PublishedName, s.cfg.Template) }

// Begin recovers the files after any earlier crash. A fresh run, which starts from the beginning instead of resuming,
// also discards the dedup sets, by which redelivered records are recognized.
func (s *partitionedFileSink) Begin(ctx context.Context, fresh bool) error {
	if err := s.acquireLock(); err != nil {
		return err
	}
	err := s.recoverOutputs(ctx)
	// The Parquet rows of a bounded run accumulate in hidden files until Close. Give any such files their final names,
	// unless this run resumes and goes on filling them.
	if err == nil && fresh && s.keepsPreviousFiles() {
		err = s.discardHidden() // Only a killed run can have left hidden files.
	} else if err == nil && (fresh || !s.hidesUntilClose()) {
		err = s.publishHidden()
	}
	if err == nil {
		err = s.writtenFiles.createIfMissing(s.inferWrittenFiles)
	}
	if err == nil && fresh {
		err = s.beginFreshRun()
	}
	if err == nil {
		err = s.manifest.save()
	}
	if err == nil {
		err = s.start(ctx)
	}
	return s.classifyError(err)
}

// beginFreshRun chooses the start policy, which says whether the files of earlier runs are appended to, replaced or
// renamed. The policy normally takes effect when a file gets its first line. If the sink has only one file, it takes
// effect immediately, because no line may ever arrive.
func (s *partitionedFileSink) beginFreshRun() error {
	m := &s.manifest
	m.Seen = nil // Discard the dedup sets.
	for hash := range m.Files {
		m.Files[hash] = false // written by this sink, but not in this run
	}
	// The settings may ask for a new file by size or time. Such a sink always appends.
	rotates := s.cfg.Series("").Rotates()
	// Choose the policy as the single-file sink would for a fresh run (the first true) and a file that is not empty (the
	// second true). Keep is the option to rename the output of an earlier run instead of replacing it. Feed describes the
	// upstream taps, in particular whether they continue where earlier runs stopped.
	m.Start = chooseStartPolicy(FileConfig{Append: s.cfg.Append || rotates, Keep: s.cfg.Keep, upstream: s.cfg.Feed}, true, true)
	// startKeepAcked preserves the lines that earlier runs have acked, which for this sink is the same as appending. The
	// manifest stores the policy of appending as "".
	if m.Start == startAppend || m.Start == startKeepAcked {
		m.Start = ""
	}
	// m.Schema holds the columns that earlier runs have used. Discard it if this run cannot append to any of their files.
	if m.Start != "" || s.hasRunningNumber || s.singleName != "" && !m.disk.Exists(s.pathOf(s.singleName)) {
		m.Schema = nil
	}
	if s.singleName == "" {
		return nil
	}
	path := s.pathOf(s.singleName)
	switch keepContent, err := s.applyStartPolicyTo(s.singleName); {
	case err != nil || keepContent:
		return err
	case !s.immutableFiles && !s.format.IsCompressed(): // Plain text can be appended to, so start with an empty file.
		s.markWritten(s.singleName)
		// The sink owns the file from offset 0.
		if err := s.writtenFiles.add(s.singleName, 0); err != nil {
			return err
		}
		if err := m.createFile(path, diskio.WriteBytes(nil)); err != nil {
			return err
		}
		return m.syncPaths([]string{path}, nil)
	case m.disk.Exists(path) && !s.keepsPreviousFiles():
		return m.disk.Remove(path)
	}
	return nil
}

func (s *partitionedFileSink) pathOf(name string) string { return filepath.Join(s.dir, name) }

// applyStartPolicyTo applies the run's start policy to a file whose name has no {n}. It reports whether the file exists
// and its content must be kept. If not, the caller may replace the file.
func (s *partitionedFileSink) applyStartPolicyTo(name string) (keepContent bool, _ error) {
	m, path := &s.manifest, s.pathOf(name)
	switch writtenThisRun, writtenBySink := m.Files[xxh3.HashString(name)]; {
	case !m.disk.Exists(path):
		return false, nil
	case writtenThisRun:
		return true, nil
	case m.Start == "" && !writtenBySink && s.clientsChooseNames():
		err := s.checkListedAsWritten(name)
		return err == nil, err
	case m.Start == "":
		return true, nil
	// The next two cases fail with the advice to set "append: true". A user who follows it resumes this run, whose policy
	// is already stored, so check the current setting first.
	case s.cfg.Append && (m.Start == startReject || !writtenBySink):
		return true, nil
	case m.Start == startReject:
		return false, startRejectedError(path)
	case !writtenBySink && s.singleName == "": // The name comes from a record, which must not be able to destroy arbitrary files.
		return false, foreignFileError(path)
	case m.Start == startRename:
		for i := 1; ; i++ {
			if backup := fmt.Sprintf("%s.%d", path, i); !m.disk.Exists(backup) {
				s.cfg.Log.Warn("the output belongs to another run, so it was renamed", "file", path, "kept", backup)
				return false, m.disk.Rename(path, backup)
			}
		}
	}
	return false, nil
}

// clientsChooseNames reports whether the sink appends only because its lines are pushed, and takes its names from those. A client
// must not be able to add lines to arbitrary files, unless the user has allowed that with "append".
func (s *partitionedFileSink) clientsChooseNames() bool {
	return s.cfg.Feed.IsPushed && s.singleName == "" && !s.cfg.Append
}

// checkListedAsWritten returns an error unless writtenFiles has the name. The manifest forgets names beyond maxManifestFiles.
func (s *partitionedFileSink) checkListedAsWritten(name string) (err error) {
	if _, isListed := s.listedFiles[name]; isListed {
		return nil
	}
	if s.listedFiles, err = s.writtenFiles.load(); err != nil {
		return err
	}
	if _, isListed := s.listedFiles[name]; !isListed {
		return foreignFileError(s.pathOf(name))
	}
	return nil
}

func foreignFileError(path string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s exists, and this sink has not written it: move it away, or write append: true", path)}
}

// markWritten records in the manifest that this run writes a file whose name has no {n}.
func (s *partitionedFileSink) markWritten(name string) {
	m := &s.manifest
	if len(m.Files) >= maxManifestFiles {
		m.Files = nil
		m.Start = ""
	}
	if m.Files == nil {
		m.Files = make(map[uint64]bool)
	}
	m.Files[xxh3.HashString(name)] = true
}

// stage is the first step of a Flush. It saves the sizes of the files that will grow in the manifest, so that a crash
// can be rolled back, and then appends to those files and stages the new ones.
func (s *partitionedFileSink) stage(ctx context.Context, partitions []*partition) error {
	m, now := &s.manifest, time.Now()
	if err := m.disk.MkdirAll(s.dir); err != nil {
		return err
	}
	if err := s.checkNamesDiffer(partitions); err != nil {
		return err
	}
	// Compacting the list of written files drops those that do not exist, so it must wait while some are still under
	// hidden names.
	if len(m.Hidden) == 0 {
		if err := s.writtenFiles.compactIfDue(); err != nil {
			return err
		}
	}
	m.Undo = make(map[string]int64) // prepareAppendFile records here the sizes to truncate to after a crash.
	for _, p := range partitions {
		if err := s.prepareAppendFile(ctx, p, now); err != nil {
			return err
		}
	}
	if len(m.Undo) > 0 {
		if err := m.save(); err != nil {
			return err
		}
	}
	bodies, err := s.appendInParallel(partitions)
	if err != nil {
		return err
	}
	for i, p := range partitions {
		if err := s.stageNewFiles(p, bodies[i], now); err != nil {
			return err
		}
	}
	return nil
}

// prepareAppendFile sets p.appendFile to the existing file to which the partition's rows are added, if there is one. At
// the first use of a file, it applies the start policy, and adds the file to writtenFiles. If the file may grow in place,
// its size is recorded for rollback.
func (s *partitionedFileSink) prepareAppendFile(ctx context.Context, p *partition, now time.Time) error {
	m := &s.manifest
	if m.Hidden[p.name] {
		p.appendFile = s.manifest.hiddenName(p.name)
	}
	if p.appendFile != "" && (!p.rotateAt.IsZero() && !now.Before(p.rotateAt) || !m.disk.Exists(s.pathOf(p.appendFile))) {
		p.appendFile = ""
	}
	alreadyOpen := p.appendFile != ""
	if !alreadyOpen && !s.hasRunningNumber {
		if keepContent, err := s.applyStartPolicyTo(p.name); !keepContent {
			return err
		}
		p.appendFile = p.name
		p.rotateAt = time.Time{}
		if s.immutableFiles {
			// writtenFiles normally gets the offset at which the sink's output starts. Merging rewrites the file, so there is no
			// such offset. The special value mixedOwnership says that other writers' rows may be anywhere in the file.
			return s.writtenFiles.add(p.name, mixedOwnership)
		}
	}
	if p.appendFile == "" || s.immutableFiles && p.appendFile != s.manifest.hiddenName(p.name) {
		return nil
	}
	return diskio.WithFile(m.disk, s.pathOf(p.appendFile), func(f diskio.File, size int64) (err error) {
		if !alreadyOpen && size > 0 {
			size, err = s.validateAndRepairFile(ctx, f, p.appendFile)
		}
		if !alreadyOpen && err == nil {
			err = s.writtenFiles.add(p.appendFile, size)
		}
		m.Undo[p.appendFile] = size
		return err
	})
}

// validateAndRepairFile checks that lines can be appended to an existing file, and returns the offset at which they go.
// For a file that this run has not written, it first completes an unterminated last line or, if the file is compressed,
// removes a truncated last frame.
func (s *partitionedFileSink) validateAndRepairFile(ctx context.Context, f diskio.File, name string) (int64, error) {
	path := s.pathOf(name)
	if s.cfg.CSV && !s.format.StartsWithHeader(io.NewSectionReader(f, 0, math.MaxInt64)) {
		return 0, &stream.ConfigError{Err: fmt.Errorf("%s has different columns from %.200s: move it away, or name its columns in header",
			path, bytes.TrimSpace(s.format.Header()))}
	}
	if s.manifest.Files[xxh3.HashString(name)] {
		return f.Size()
	}
	// Reuse the logic of the single-file sink. The argument true makes it keep a partial last line and add a newline.
	size, err := (&fileSink{Format: s.format, cfg: FileConfig{Path: path}, f: f}).findAppendOffset(ctx, true)
	if err != nil {
		return 0, err
	}
	if err := f.Truncate(size); err != nil {
		return 0, err
	}
	return size, f.Sync()
}

// appendInParallel calls appendToExistingFile for each partition, on several cores. It returns the contents of the new
// files, indexed like partitions.
func (s *partitionedFileSink) appendInParallel(partitions []*partition) ([][][]byte, error) {
	bodies := make([][][]byte, len(partitions))
	workers := workerCount(len(partitions))
	for len(s.workerFormats) < workers {
		s.workerFormats = append(s.workerFormats, textformat.FormatOf(cmp.Or(s.singleName, s.cfg.Template), ""))
	}
	var g errgroup.Group
	for worker := range workers {
		format := s.format.WithCompressorOf(s.workerFormats[worker])
		g.Go(func() (err error) {
			for i := worker; i < len(partitions) && err == nil; i += workers {
				bodies[i], err = s.appendToExistingFile(partitions[i], format)
			}
			return err
		})
	}
	return bodies, g.Wait()
}

// appendToExistingFile appends as many lines as fit to p.appendFile, and returns the rest as the contents of new files.
func (s *partitionedFileSink) appendToExistingFile(p *partition, format textformat.Format) (bodies [][]byte, _ error) {
	if p.appendFile == "" || s.immutableFiles {
		return s.splitIntoFiles(format, p.encoded, p.documents), nil
	}
	err := diskio.WithFile(s.manifest.disk, s.pathOf(p.appendFile), func(f diskio.File, size int64) error {
		tail, rest := format.FitLines(p.encoded[0], p.documents, s.maxOutputBytes-size, size == 0)
		bodies = s.splitIntoFiles(format, [][]byte{rest}, p.documents)
		_, err := f.WriteAt(tail, size)
		return err
	})
	return bodies, err
}

// stageNewFiles writes the new files of a partition under temporary names. If the partition has an existing Parquet
// file, it merges the rows into that file instead.
func (s *partitionedFileSink) stageNewFiles(p *partition, bodies [][]byte, now time.Time) error {
	m := &s.manifest
	if !s.hasRunningNumber {
		s.markWritten(p.name)
	}
	if p.appendFile != "" && s.immutableFiles {
		return s.mergeIntoFile(p)
	}
	if p.appendFile != "" {
		m.unsyncedPaths = append(m.unsyncedPaths, s.pathOf(p.appendFile))
	}
	for _, body := range bodies {
		// storageName gives the hidden name if the file stays hidden until Close, and otherwise p.name.
		name := s.storageName(p.name)
		for taken := s.hasRunningNumber; taken; taken = m.disk.Exists(s.pathOf(name)) {
			m.Number++ // the value of {n}
			name = fileseries.WithNumber(p.name, m.Number)
		}
		finalName := p.name // A file that stays hidden until Close is listed under its final name.
		if s.hasRunningNumber {
			finalName = name
		}
		if err := s.writtenFiles.add(finalName, 0); err != nil {
			return err
		}
		if err := m.stage(stagedFile{Name: name, Replace: !s.hasRunningNumber && m.disk.Exists(s.pathOf(name))}, diskio.WriteBytes(body)); err != nil {
			return err
		}
		if !s.immutableFiles {
			p.appendFile = name
			p.rotateAt = s.periodEnd(now)
		}
	}
	return nil
}

// mergeIntoFile adds the partition's new rows to its existing Parquet file.
func (s *partitionedFileSink) mergeIntoFile(p *partition) error {
	var newFiles []*io.SectionReader
	for _, data := range p.encoded {
		newFiles = append(newFiles, io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data))))
	}
	return diskio.WithFile(s.manifest.disk, s.pathOf(p.appendFile), func(f diskio.File, size int64) error {
		err := s.extendOrCopy(p, f, size, newFiles)
		if _, isDiskErr := errors.AsType[syscall.Errno](err); err != nil && !isDiskErr {
			return &stream.ConfigError{Err: fmt.Errorf("no rows can be added to %s: %w", s.pathOf(p.name), err)}
		}
		return err
	})
}

// extendOrCopy adds the rows of newFiles to the Parquet file f, in one of two ways. It can append row groups and a new
// footer in place, but f is unreadable meanwhile, so it does that only to a hidden file. Otherwise it stages a merged
// copy, which replaces f. It also copies if AppendableSuffix returns nil, as it does for a small file.
func (s *partitionedFileSink) extendOrCopy(p *partition, f diskio.File, size int64, newFiles []*io.SectionReader) error {
	m, encoding, old := &s.manifest, s.encodingFor(p), io.NewSectionReader(f, 0, size)
	// Only a hidden Parquet file has its size recorded for rollback.
	if _, undoable := m.Undo[p.appendFile]; undoable {
		tail, err := encoding.AppendableSuffix(old, newFiles)
		if err != nil {
			return err
		}
		if tail != nil {
			p.lastFlushCopied = false
			m.unsyncedPaths = append(m.unsyncedPaths, s.pathOf(p.appendFile))
			_, err = f.WriteAt(tail, size)
			return err
		}
	}
	if size > slowCopyWarnBytes && !s.warnedSlowCopy && p.lastFlushCopied {
		s.warnedSlowCopy = true
		s.cfg.Log.Warn("the output is copied whenever rows are added, which gets slow: put {n} in its name", "file", s.pathOf(p.name))
	}
	p.lastFlushCopied = true
	if size > 0 {
		newFiles = slices.Insert(newFiles, 0, old)
	}
	return m.stage(stagedFile{Name: s.storageName(p.name), Replace: true}, func(w io.Writer) error { return encoding.Join(w, newFiles) })
}

// publish is the last step of a Flush. It gives the staged files of the latest commit their final names.
func (s *partitionedFileSink) publish(context.Context) error {
	m := &s.manifest
	return s.renameIntoPlace(m.Pending, func(i int) string { return m.stagedPath(m.Commit, i) })
}

// renameIntoPlace durably renames each file from sourcePath(i) to its final name. It skips files that were already
// renamed.
func (s *partitionedFileSink) renameIntoPlace(files []stagedFile, sourcePath func(i int) string) error {
	m := &s.manifest
	noSyncDisk := m.disk
	if _, isReal := m.disk.(diskio.OS); isReal {
		noSyncDisk = diskio.OS{SkipSync: true} // All directories are synced at the end.
	}
	dirs := make(map[string]bool)
	for i, file := range files {
		from, to := sourcePath(i), s.pathOf(file.Name)
		switch sourceExists, targetExists := m.disk.Exists(from), m.disk.Exists(to); {
		case sourceExists && targetExists && !file.Replace:
			return &stream.ConfigError{Err: fmt.Errorf("%s has appeared while the sink wrote a file of that name: move it away", to)}
		case sourceExists:
			if err := noSyncDisk.MkdirAll(filepath.Dir(to)); err != nil {
				return err
			}
			if err := m.disk.Rename(from, to); err != nil {
				return err
			}
		case !targetExists: // The file was renamed earlier, and another process has since moved it away.
			continue
		}
		dirs[s.dir] = true
		for dir := filepath.Dir(to); !dirs[dir]; dir = filepath.Dir(dir) {
			dirs[dir] = true
		}
	}
	return m.syncPaths(nil, slices.Collect(maps.Keys(dirs)))
}

func (s *partitionedFileSink) close() error {
	lock := s.lock
	s.lock = nil
	if lock == nil {
		return nil
	}
	return lock.Close()
}
