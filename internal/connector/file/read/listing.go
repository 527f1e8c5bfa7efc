package read

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
)

// A tap for several files finds them by a listing: it expands its glob patterns, and calls stat on each match.
const (
	// watchQuietPeriod applies to a tap that watches for new files. A file must stay unchanged for this long to count as
	// complete. It is longer than the pauses in a typical copy.
	watchQuietPeriod = 2 * time.Second
	// A tap that checks for new files reuses its last listing for at least minListInterval. A slow listing is reused for
	// listIntervalFactor times as long as it took. Watching a large directory thus costs at most a twentieth of a core.
	minListInterval    = 500 * time.Millisecond
	listIntervalFactor = 20
)

// listedFile describes one input file or object as a listing saw it.
type listedFile struct {
	path string
	// name identifies the file in the tap's position, and files are read in the order of their names. It is normally the
	// path. If the order of the patterns differs from that of the paths, name is the path with rank in front.
	name            string
	rank            uint64 // a sort key: files that an earlier pattern matches have a lower rank
	fileFingerprint        // the path's hash, the ctime, and a hash of inode, size and mtime
	// rotationIdentity recognizes the file after a log rotation has renamed it. The listing leaves it empty, and the reader
	// fills it in for the files that it may read.
	rotationIdentity
	inode          uint64
	size           int64 // stored size in bytes, before any decompression
	isRegular      bool
	isEmpty        bool
	unchangedSince time.Time     // when a listing first saw this fingerprint
	isQuiet        bool          // unchanged for at least watchQuietPeriod
	object         *objectExtent // the details of an object in a store such as S3; nil for a local file
}

// fileListing is a snapshot of all files of a tap. The tap's partitions share it, so that a directory is not scanned
// once for each of them.
type fileListing struct {
	// buckets holds the files of each partition, sorted by path. A hash of the path assigns each file to a bucket, and
	// each partition reads one bucket. A tap with one partition uses only the first.
	buckets [maxBuckets][]listedFile
	// noMatchErr is set if a pattern matches no file.
	noMatchErr error
	// unreadable maps each file that cannot be opened, and each directory that cannot be listed, to the reason.
	unreadable map[string]error
	// excluded holds the path hashes of the matches that the key "exclude" leaves out.
	excluded []uint64
	// inaccessibleDirs counts, up to 255, the paths in unreadable for which a directory is the cause.
	//
	// When a directory becomes accessible, its files appear for the first time with old ctimes. Positions store this count,
	// because in those of releases up to 0.6.0 nothing else reveals that.
	inaccessibleDirs uint8
	// seq numbers the tap's listings in the order in which they were started.
	seq uint64
	// expiresAt is when the listing becomes too old for reuse.
	expiresAt time.Time
	// duration is how long the listing took. It is set only for an object store.
	duration time.Duration
}

// listingCache holds the latest listing of a tap, and lets only one be made at a time.
type listingCache struct {
	startedSeq atomic.Uint64 // seq of the last listing that was started

	mu   sync.Mutex // protects last, and is held while local files are listed
	last *fileListing
}

// currentListing returns a listing of the tap's files. With fresh, that is one which was started after the call.
// Otherwise a recent one may be reused.
func (t *filesTap) currentListing(fresh bool) (*fileListing, error) {
	seqAtCall := t.listings.startedSeq.Load()
	t.listings.mu.Lock()
	defer t.listings.mu.Unlock()
	last, log := t.listings.last, slog.New(slog.DiscardHandler)
	switch {
	case t.objects != nil: // The tap reads an object store. That is listed elsewhere, and the result is put into this cache.
		return cmp.Or(last, new(fileListing)), nil
	case last == nil:
		last, log = new(fileListing), text.Logger(t.cfg) // Only the first listing logs what it skips.
	case last.seq > seqAtCall, !fresh && time.Now().Before(last.expiresAt):
		return last, nil
	}
	l, startedAt := &fileListing{seq: t.listings.startedSeq.Add(1), unreadable: make(map[string]error)}, time.Now()
	files, err := t.findFiles(log, l)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(l.unreadable)) {
		if last.unreadable[path] == nil {
			t.warnUnreadable(path, l.unreadable[path])
		}
	}
	for _, f := range files {
		b := t.bucketOfHash(f.pathHash)
		f.unchangedSince = time.Now()
		i, wasListed := slices.BinarySearchFunc(last.buckets[b], f.path, func(f listedFile, path string) int { return cmp.Compare(f.path, path) })
		if wasListed && last.buckets[b][i].fileFingerprint == f.fileFingerprint {
			f.unchangedSince = last.buckets[b][i].unchangedSince
		}
		f.isQuiet = startedAt.Sub(f.unchangedSince) >= watchQuietPeriod
		l.buckets[b] = append(l.buckets[b], f)
	}
	l.expiresAt = time.Now().Add(max(minListInterval, listIntervalFactor*time.Since(startedAt)))
	t.listings.last = l
	return l, nil
}

// findFiles returns the files to read, sorted by path. It records unreadable paths and unmatched patterns in l.
func (t *filesTap) findFiles(log *slog.Logger, l *fileListing) (files []listedFile, err error) {
	if t.patterns == nil { // The tap has a single path, and no glob patterns.
		f, _, err := statFile(t.path)
		if err != nil {
			l.noMatchErr = fmt.Errorf("read the input: %w", &fs.PathError{Op: "open", Path: t.path, Err: unwrapPathError(err)})
			return nil, nil
		}
		return []listedFile{f}, nil
	}
	result, err := expandGlobs(t.patterns)
	if err != nil {
		return nil, err
	}
	if result.all, err = t.withoutSinkOutputs(log, result.all); err != nil {
		return nil, err
	}
	return t.statMatches(log, l, result), nil
}

// statMatches returns those glob matches that are readable input. It records unreadable paths and unmatched patterns in
// l.
func (t *filesTap) statMatches(log *slog.Logger, l *fileListing, result globResult) (files []listedFile) {
	l.noMatchErr = result.noMatchErr
	for _, e := range result.unlistableDirs {
		if !text.IsExcluded(t.cfg, e.Path) {
			l.addUnreadable(e.Path, fmt.Errorf("the directory cannot be listed: %w", e.Err), true)
		}
	}
	// missingLiterals are paths that a pattern such as {a,b}.log names without a wildcard, and that do not exist.
	if len(result.missingLiterals) > 0 && !t.cfg.Watch && l.noMatchErr == nil {
		log.Warn("files listed in braces do not exist", "first", result.missingLiterals[0], "files", len(result.missingLiterals))
	}
	var outputs []os.FileInfo
	for _, path := range t.cfg.Outputs {
		if info, err := os.Stat(path); err == nil {
			outputs = append(outputs, info)
		}
	}
	// Files that the pipeline's own sinks write are not input. A sink that rotates its output writes a series of files, and
	// cfg.Series holds the templates for their names.
	isRotatedOutput := fileseries.Matcher(t.cfg.Series...)
	for _, m := range result.all {
		if text.IsExcluded(t.cfg, m.path) {
			l.excluded = append(l.excluded, hashPath(m.path))
			continue
		}
		if isRotatedOutput(m.path) { // There may be thousands, and more at each poll, so none is logged.
			continue
		}
		f, info, err := statFile(m.path)
		// Two kinds of match are skipped without a warning. One is a directory, if the tap is watching or the pattern ends in
		// a catch-all * or **. The other is a watched file that has just vanished. Its ctime is 0, unlike that of a dangling link.
		if err == nil && info.IsDir() && (m.isCatchAll || t.cfg.Watch) || t.cfg.Watch && errors.Is(err, fs.ErrNotExist) && f.ctime == 0 {
			continue
		}
		if err == nil {
			if reason := t.skipReason(m, info, outputs); reason != "" {
				log.Warn("skipping a file that matches the pattern", "file", m.path, "reason", reason)
				continue
			}
		}
		if reason := checkReadable(f, info, err); reason != nil {
			l.addUnreadable(m.path, reason, errors.Is(err, fs.ErrPermission))
			continue
		}
		if !t.isPartitioned() { // Only a tap with a single partition reads files in the order of its patterns.
			f.rank = m.rank
		}
		files = append(files, f)
	}
	if len(files)+len(l.unreadable) == 0 && l.noMatchErr == nil {
		l.noMatchErr = fmt.Errorf("glob %q %w that can be read", t.partition, errNoMatch)
		if len(l.excluded) > 0 {
			l.noMatchErr = fmt.Errorf("glob %q %w that exclude does not leave out", t.partition, errNoMatch)
		}
	}
	return files
}

// addUnreadable records why path cannot be read.
func (l *fileListing) addUnreadable(path string, reason error, causedByDir bool) {
	if causedByDir && l.unreadable[path] == nil && l.inaccessibleDirs < math.MaxUint8 {
		l.inaccessibleDirs++
	}
	l.unreadable[path] = reason
}

// skipReason returns why a match is not input, or "" if it is. outputs are the files that the pipeline writes.
func (t *filesTap) skipReason(m globMatch, info os.FileInfo, outputs []os.FileInfo) string {
	switch mode := info.Mode(); {
	case slices.ContainsFunc(outputs, func(o os.FileInfo) bool { return os.SameFile(o, info) }):
		return "the pipeline writes it"
	case mode.IsRegular():
	case t.cfg.Watch, !m.isLiteral && mode&fs.ModeSocket != 0:
		return "it is not a regular file"
	case !m.isLiteral && mode.IsDir():
		return "it is a directory: add /* to read its files"
	case !m.isLiteral:
		return "it is not a regular file: name it without a pattern to have it read"
	}
	return ""
}

// unwrapPathError strips the operation and path from err, for messages that already name the file.
func unwrapPathError(err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return e.Err
	}
	return err
}

// statFile describes the file at path, following symbolic links. Its ctime is the later of those of the file and of the
// link, so it changes when either is created, written, renamed or moved into place. If a link dangles, the link's ctime
// is returned along with the error.
func statFile(path string) (listedFile, os.FileInfo, error) {
	f := listedFile{path: path, name: path, fileFingerprint: fileFingerprint{pathHash: hashPath(path)}}
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		f.ctime = platform.ChangeTime(info)
		info, err = os.Stat(path)
	}
	if err != nil {
		return f, nil, err
	}
	f.ctime, f.isRegular = max(f.ctime, platform.ChangeTime(info)), info.Mode().IsRegular()
	f.isEmpty = f.isRegular && info.Size() == 0
	f.inode, f.size = inodeOf(info), info.Size()
	// In the read history, a statHash of 0 marks a partly read file. Set the lowest bit so that a real hash is never 0.
	f.statHash = crc32.ChecksumIEEE(fmt.Append(nil, f.inode, info.Size(), info.ModTime().UnixNano())) | 1
	return f, info, nil
}
