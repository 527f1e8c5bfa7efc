// Package filelist finds the input of a file tap: local files, or the objects of a Store such as S3.
//
// A Lister expands the tap's glob patterns, calls stat on each match, and leaves out the pipeline's own outputs. The result is a
// Listing, which divides the files among the tap's partitions and says which paths cannot be read. The package reads no file's
// content, and does not know what was read before.
package filelist

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
)

// A tap for several files finds them by a listing: it expands its glob patterns, and calls stat on each match.
const (
	// WatchQuietPeriod applies to a tap that watches for new files. A file must stay unchanged for this long to count as
	// complete. It is longer than the pauses in a typical copy.
	WatchQuietPeriod = 2 * time.Second
	// A tap that checks for new files reuses its last listing for at least minListInterval. A slow listing is reused for
	// listIntervalFactor times as long as it took. Watching a large directory thus costs at most a twentieth of a core.
	minListInterval    = 500 * time.Millisecond
	listIntervalFactor = 20
)

// A Lister finds the input of one tap, and divides it among the tap's partitions. It caches its last listing, and is safe for
// concurrent use. Its exported fields must not change once it is in use.
type Lister struct {
	Config text.Config
	// Partition is the name of the only partition, or the common prefix of all partition names.
	Partition string
	Path      string        // the only file, if patterns is nil
	Patterns  []string      // glob patterns; nil for a single file
	BaseDirs  []string      // for each pattern, the directory in which its wildcards start
	Objects   *ObjectSource // nil for local files

	listings listingCache
}

// ForFile returns the lister of a single file.
func ForFile(path string, cfg text.Config) *Lister {
	return &Lister{Config: cfg, Partition: glob.EscapeInvalidUTF8(path), Path: path}
}

// File describes one input file or object as a listing saw it.
type File struct {
	Path string
	// Name identifies the file in the tap's position, and files are read in the order of their names. It is normally the
	// path. If the order of the patterns differs from that of the paths, name is the path with rank in front.
	Name                string
	Rank                uint64 // a sort key: files that an earlier pattern matches have a lower rank
	filepos.Fingerprint        // the path's hash, the ctime, and a hash of inode, size and mtime
	// RotationIdentity recognizes the file after a log rotation has renamed it. The listing leaves it empty, and the reader
	// fills it in for the files that it may read.
	filepos.RotationIdentity
	Inode          uint64
	Size           int64 // stored size in bytes, before any decompression
	IsRegular      bool
	IsEmpty        bool
	unchangedSince time.Time // when a listing first saw this fingerprint
	IsQuiet        bool      // unchanged for at least WatchQuietPeriod
	Object         *Extent   // the details of an object in a store such as S3; nil for a local file
}

// Listing is a snapshot of all files of a tap. The tap's partitions share it, so that a directory is not scanned
// once for each of them.
type Listing struct {
	// Buckets holds the files of each partition, sorted by path. A hash of the path assigns each file to a bucket, and
	// each partition reads one bucket. A tap with one partition uses only the first.
	Buckets [MaxBuckets][]File
	// NoMatchErr is set if a pattern matches no file.
	NoMatchErr error
	// Unreadable maps each file that cannot be opened, and each directory that cannot be listed, to the reason.
	Unreadable map[string]error
	// Excluded holds the path hashes of the matches that the key "exclude" leaves out.
	Excluded []uint64
	// InaccessibleDirs counts, up to 255, the paths in unreadable for which a directory is the cause.
	//
	// When a directory becomes accessible, its files appear for the first time with old ctimes. Positions store this count,
	// because in those of releases up to 0.6.0 nothing else reveals that.
	InaccessibleDirs uint8
	// Seq numbers the tap's listings in the order in which they were started.
	Seq uint64
	// expiresAt is when the listing becomes too old for reuse.
	expiresAt time.Time
	// duration is how long the listing took. It is set only for an object store.
	duration time.Duration
}

// listingCache holds the latest listing of a tap, and lets only one be made at a time.
type listingCache struct {
	startedSeq atomic.Uint64 // seq of the last listing that was started

	mu   sync.Mutex // protects last, and is held while local files are listed
	last *Listing
}

// Listing returns a listing of the tap's files. With fresh, that is one which was started after the call.
// Otherwise a recent one may be reused.
func (t *Lister) Listing(fresh bool) (*Listing, error) {
	seqAtCall := t.listings.startedSeq.Load()
	t.listings.mu.Lock()
	defer t.listings.mu.Unlock()
	last, log := t.listings.last, slog.New(slog.DiscardHandler)
	switch {
	case t.Objects != nil: // The tap reads an object store. That is listed elsewhere, and the result is put into this cache.
		return cmp.Or(last, new(Listing)), nil
	case last == nil:
		last, log = new(Listing), text.Logger(t.Config) // Only the first listing logs what it skips.
	case last.Seq > seqAtCall, !fresh && time.Now().Before(last.expiresAt):
		return last, nil
	}
	l, startedAt := &Listing{Seq: t.listings.startedSeq.Add(1), Unreadable: make(map[string]error)}, time.Now()
	files, err := t.findFiles(log, l)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(l.Unreadable)) {
		if last.Unreadable[path] == nil {
			t.WarnUnreadable(path, l.Unreadable[path])
		}
	}
	for _, f := range files {
		b := t.BucketOfHash(f.PathHash)
		f.unchangedSince = time.Now()
		if before, wasListed := Find(last.Buckets[b], f.Path); wasListed && before.Fingerprint == f.Fingerprint {
			f.unchangedSince = before.unchangedSince
		}
		f.IsQuiet = startedAt.Sub(f.unchangedSince) >= WatchQuietPeriod
		l.Buckets[b] = append(l.Buckets[b], f)
	}
	l.expiresAt = time.Now().Add(max(minListInterval, listIntervalFactor*time.Since(startedAt)))
	t.listings.last = l
	return l, nil
}

// findFiles returns the files to read, sorted by path. It records unreadable paths and unmatched patterns in l.
func (t *Lister) findFiles(log *slog.Logger, l *Listing) (files []File, err error) {
	if t.Patterns == nil { // The tap has a single path, and no glob patterns.
		f, _, err := Stat(t.Path)
		if err != nil {
			l.NoMatchErr = fmt.Errorf("read the input: %w", &fs.PathError{Op: "open", Path: t.Path, Err: UnwrapPathError(err)})
			return nil, nil
		}
		return []File{f}, nil
	}
	result, err := Expand(t.Patterns)
	if err != nil {
		return nil, err
	}
	if result.All, err = t.withoutSinkOutputs(log, result.All); err != nil {
		return nil, err
	}
	return t.statMatches(log, l, result), nil
}

// FilterMatches returns the matches that are readable input, and the reasons why other matches cannot be read. It serves a
// caller that expands the patterns itself, and neither logs nor caches anything.
func (t *Lister) FilterMatches(result Matches) (_ []File, unreadable map[string]error) {
	l := &Listing{Unreadable: make(map[string]error)}
	log := slog.New(slog.DiscardHandler)
	var err error
	if result.All, err = t.withoutSinkOutputs(log, result.All); err != nil {
		return nil, map[string]error{t.Partition: err}
	}
	return t.statMatches(log, l, result), l.Unreadable
}

// statMatches returns those glob matches that are readable input. It records unreadable paths and unmatched patterns in
// l.
func (t *Lister) statMatches(log *slog.Logger, l *Listing, result Matches) (files []File) {
	l.NoMatchErr = result.NoMatchErr
	for _, e := range result.UnlistableDirs {
		if !text.IsExcluded(t.Config, e.Path) {
			l.addUnreadable(e.Path, fmt.Errorf("the directory cannot be listed: %w", e.Err), true)
		}
	}
	// missingLiterals are paths that a pattern such as {a,b}.log names without a wildcard, and that do not exist.
	if len(result.missingLiterals) > 0 && !t.Config.Watch && l.NoMatchErr == nil {
		log.Warn("files listed in braces do not exist", "first", result.missingLiterals[0], "files", len(result.missingLiterals))
	}
	var outputs []os.FileInfo
	for _, path := range t.Config.Outputs {
		if info, err := os.Stat(path); err == nil {
			outputs = append(outputs, info)
		}
	}
	// Files that the pipeline's own sinks write are not input. A sink that rotates its output writes a series of files, and
	// cfg.Series holds the templates for their names.
	isRotatedOutput := fileseries.Matcher(t.Config.Series...)
	for _, m := range result.All {
		if text.IsExcluded(t.Config, m.Path) {
			l.Excluded = append(l.Excluded, filepos.HashPath(m.Path))
			continue
		}
		if isRotatedOutput(m.Path) { // There may be thousands, and more at each poll, so none is logged.
			continue
		}
		f, info, err := Stat(m.Path)
		// Two kinds of match are skipped without a warning. One is a directory, if the tap is watching or the pattern ends in
		// a catch-all * or **. The other is a watched file that has just vanished. Its ctime is 0, unlike that of a dangling link.
		if err == nil && info.IsDir() && (m.isCatchAll || t.Config.Watch) || t.Config.Watch && errors.Is(err, fs.ErrNotExist) && f.Ctime == 0 {
			continue
		}
		if err == nil {
			if reason := t.skipReason(m, info, outputs); reason != "" {
				log.Warn("skipping a file that matches the pattern", "file", m.Path, "reason", reason)
				continue
			}
		}
		if reason := checkReadable(f, info, err); reason != nil {
			l.addUnreadable(m.Path, reason, errors.Is(err, fs.ErrPermission))
			continue
		}
		if !t.IsPartitioned() { // Only a tap with a single partition reads files in the order of its patterns.
			f.Rank = m.rank
		}
		files = append(files, f)
	}
	if len(files)+len(l.Unreadable) == 0 && l.NoMatchErr == nil {
		l.NoMatchErr = fmt.Errorf("glob %q %w that can be read", t.Partition, errNoMatch)
		if len(l.Excluded) > 0 {
			l.NoMatchErr = fmt.Errorf("glob %q %w that exclude does not leave out", t.Partition, errNoMatch)
		}
	}
	return files
}

// Find returns the file with the given path among files, which must be sorted by path.
func Find(files []File, path string) (_ File, found bool) {
	i, found := slices.BinarySearchFunc(files, path, func(f File, path string) int { return cmp.Compare(f.Path, path) })
	if !found {
		return File{}, false
	}
	return files[i], true
}

// addUnreadable records why path cannot be read.
func (l *Listing) addUnreadable(path string, reason error, causedByDir bool) {
	if causedByDir && l.Unreadable[path] == nil && l.InaccessibleDirs < math.MaxUint8 {
		l.InaccessibleDirs++
	}
	l.Unreadable[path] = reason
}

// skipReason returns why a match is not input, or "" if it is. outputs are the files that the pipeline writes.
func (t *Lister) skipReason(m Match, info os.FileInfo, outputs []os.FileInfo) string {
	switch mode := info.Mode(); {
	case slices.ContainsFunc(outputs, func(o os.FileInfo) bool { return os.SameFile(o, info) }):
		return "the pipeline writes it"
	case mode.IsRegular():
	case t.Config.Watch, !m.isLiteral && mode&fs.ModeSocket != 0:
		return "it is not a regular file"
	case !m.isLiteral && mode.IsDir():
		return "it is a directory: add /* to read its files"
	case !m.isLiteral:
		return "it is not a regular file: name it without a pattern to have it read"
	}
	return ""
}

// NewEntry returns an entry which records that f was read to its end, and had size bytes of text with checksum crc.
func (f File) NewEntry(size int64, crc uint32) filepos.Entry {
	return filepos.Entry{Fingerprint: f.Fingerprint, Size: size, CRC: crc, RotationIdentity: f.RotationIdentity}
}

// PartialEntry is NewEntry for a file that may have more text, so that the next pass has to look at it.
func (f File) PartialEntry(size int64, crc uint32) filepos.Entry {
	e := f.NewEntry(size, crc)
	e.StatHash = 0
	return e
}

// MaxBuckets is the number of hash buckets, and thus of partitions, among which a shared glob divides its files.
const MaxBuckets = 64

// IsPartitioned reports whether the files are divided among several partitions.
func (t *Lister) IsPartitioned() bool {
	return t.Patterns != nil && t.Config.Shared && (t.Objects == nil || !t.Objects.singlePartition.Load())
}

// BucketOfPartition returns the index of a partition in Listing.buckets, and whether the partition belongs to this
// tap.
func (t *Lister) BucketOfPartition(partition string) (_ uint64, ours bool) {
	if !t.IsPartitioned() {
		return 0, partition == t.Partition
	}
	number, hasPrefix := strings.CutPrefix(partition, t.Partition+"#")
	n, err := strconv.ParseUint(number, 10, 64)
	return n, hasPrefix && err == nil && n < MaxBuckets
}

// BucketOfHash returns the bucket of the file with the given path hash.
func (t *Lister) BucketOfHash(pathHash uint64) uint64 {
	if !t.IsPartitioned() {
		return 0
	}
	return pathHash % MaxBuckets
}

// RegularFiles returns the tap's current files or objects, sorted by path, and the listing that they come from.
func (t *Lister) RegularFiles(ctx context.Context) ([]File, *Listing, error) {
	if err := t.RefreshObjects(ctx, false); err != nil {
		return nil, nil, err
	}
	listing, err := t.Listing(false)
	if err != nil {
		return nil, nil, err
	}
	files := slices.DeleteFunc(slices.Concat(listing.Buckets[:]...), func(f File) bool { return !f.IsRegular })
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(a.Path, b.Path) })
	return files, listing, nil
}

// FilesForLag returns the files of a partition. A tap with glob patterns but without the key "watch" reads only the
// files that it has already listed, so its last listing is reused.
func (t *Lister) FilesForLag(partition string) (_ []File, err error) {
	// A listing has a bucket of files for each partition. A hash of a file's path selects its bucket.
	bucket, isOwnPartition := t.BucketOfPartition(partition)
	if !isOwnPartition {
		return nil, fmt.Errorf("tap %s has no partition %s", t.Partition, partition)
	}
	t.listings.mu.Lock()
	l := t.listings.last
	t.listings.mu.Unlock()
	if l == nil || t.Patterns == nil || t.Config.Watch {
		// The argument false accepts a recent cached listing.
		if l, err = t.Listing(false); err != nil {
			return nil, err
		}
	}
	if t.Patterns == nil && l.NoMatchErr != nil {
		return nil, l.NoMatchErr
	}
	return l.Buckets[bucket], nil
}

// WarnUnreadable logs that a path is skipped.
func (t *Lister) WarnUnreadable(path string, reason error) {
	text.Logger(t.Config).Warn("cannot read an input: skipping it until a later run", "file", path, "err", reason)
}
