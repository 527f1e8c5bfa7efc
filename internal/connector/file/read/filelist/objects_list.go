package filelist

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/base/wait"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// maxObjects is the most objects that a tap lists, the same limit as for the files of a glob. Such a listing takes
	// about 300 MB.
	maxObjects = 1 << 20
	// minStoreListInterval is the shortest pause between two listings. It is longer than for local files, because a store
	// charges for each request.
	minStoreListInterval = 2 * time.Second
	// maxStoreListInterval is the longest pause between two listings. The pause grows with the time that listings take, and
	// those may have spent hours waiting for the store.
	maxStoreListInterval = 5 * time.Minute
	// deniedRetryDelay is how long listings omit an object to which access was denied.
	deniedRetryDelay = time.Minute
)

// ObjectSource is the additional state of a lister whose files are objects in a store.
type ObjectSource struct {
	Store      Store
	isOutput   func(path string) bool // reports whether the pipeline itself writes the object
	RangeBytes int64                  // size of the byte ranges into which a large object is split
	listPermit chan struct{}          // semaphore of size one, held while objects are listed
	denied     sync.Map               // maps a path to its deniedObject

	// singlePartition is set if the tap has only one partition even with cfg.Shared.
	singlePartition atomic.Bool
	// pinnedVersions holds, by path, the version that all partitions must read of each object that is split into ranges. The
	// first listing of a run sets it, in pinVersions. It is nil before that.
	pinnedVersions atomic.Pointer[map[string]objectMatch]
}

// NewObjectSource returns the source of the objects in store, which are split into ranges of rangeBytes if they are shared.
func NewObjectSource(store Store, cfg text.Config, rangeBytes int64) *ObjectSource {
	// The tap must not read the pipeline's own output. cfg.Series holds the name templates of the sinks that write a series
	// of files or objects.
	return &ObjectSource{Store: store, isOutput: fileseries.Matcher(cfg.Series...), RangeBytes: rangeBytes, listPermit: make(chan struct{}, 1)}
}

// SetSinglePartition decides whether all objects form one partition, even if the tap is shared.
func (s *ObjectSource) SetSinglePartition(single bool) { s.singlePartition.Store(single) }

// UnpinVersions lets the next listing choose anew which version is read of each object that is split into ranges.
func (s *ObjectSource) UnpinVersions() { s.pinnedVersions.Store(nil) }

// RecordDenied makes listings report this version of o as unreadable for a while, since access to it has failed with err.
func (s *ObjectSource) RecordDenied(o Object, err error) {
	s.denied.Store(o.Path, deniedObject{o.Version, err, time.Now().Add(deniedRetryDelay)})
}

// deniedObject records that access to one version of an object was denied.
type deniedObject struct {
	version string
	err     error
	retryAt time.Time
}

// RefreshObjects makes sure that the cached listing is current. With mustRelist, that means one which was started after
// the call. Otherwise any listing that has not expired is good enough. Local files need no refresh.
func (t *Lister) RefreshObjects(ctx context.Context, mustRelist bool) error {
	if t.Objects == nil {
		return nil
	}
	seqAtCall := t.listings.startedSeq.Load()
	if err := wait.Acquire(ctx, t.Objects.listPermit); err != nil {
		return err
	}
	defer func() { <-t.Objects.listPermit }()
	last, _ := t.Listing(false)
	if last.Seq > seqAtCall || !mustRelist && time.Now().Before(last.expiresAt) {
		return nil
	}
	l, startedAt := &Listing{Seq: t.listings.startedSeq.Add(1), Unreadable: make(map[string]error)}, time.Now()
	all, err := t.matchPatterns(ctx, l, last.Seq == 0)
	if err != nil {
		return err
	}
	if t.IsPartitioned() && !t.Config.Watch {
		t.pinVersions(l, all)
	}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		t.addToListing(l, all[path])
	}
	for _, files := range l.Buckets {
		slices.SortFunc(files, func(a, b File) int { return cmp.Compare(a.Path, b.Path) })
	}
	// To limit its cost, a listing is reused for a multiple of the time that listings take. That time includes retries, so one
	// slow listing may only mean that the store was unavailable. Use the faster of the last two.
	l.duration = time.Since(startedAt)
	l.expiresAt = time.Now().Add(max(minStoreListInterval, min(listIntervalFactor*min(l.duration, last.duration), maxStoreListInterval)))
	t.listings.mu.Lock()
	defer t.listings.mu.Unlock()
	t.listings.last = l
	return nil
}

// pinVersions makes all partitions read the same version of an object that is split into ranges. In the map all, it
// replaces each such object with its version from the run's first listing. Each partition lists the store when it opens.
// Without pinning, a partition could read its range of a newer version than the others, and no request would fail.
func (t *Lister) pinVersions(l *Listing, all map[string]objectMatch) {
	splitObjects := make(map[string]objectMatch)
	for path, m := range all {
		if m.Size > t.rangeSize(m) {
			splitObjects[path] = m
		}
	}
	t.Objects.pinnedVersions.CompareAndSwap(nil, &splitObjects)
	pinned := *cmp.Or(t.Objects.pinnedVersions.Load(), &splitObjects)
	for path := range splitObjects {
		// This object was not in the first listing. Partitions that would get some of its ranges may have finished already, so it
		// could be read only in part. Leave it for the next run.
		if _, isPinned := pinned[path]; !isPinned {
			delete(all, path)
			l.addUnreadable(path, errors.New("it was written after the run began: run again to read it"), false)
		}
	}
	maps.Copy(all, pinned)
}

// rangeSize returns the size in bytes of the ranges in which an object is read. For an object that cannot be split,
// that is its entire size.
func (t *Lister) rangeSize(m objectMatch) int64 {
	if t.IsPartitioned() && text.CanStartAtAnyLine(t.Config) && fileformat.Compression(m.Path) == "" {
		return t.Objects.RangeBytes
	}
	return max(m.Size, 1)
}

// objectMatch is an object that a pattern matches.
type objectMatch struct {
	Object
	// rank sorts the objects. Its upper 32 bits are the index of the first pattern that matches the object. Its lower bits are
	// the index of the matching alternative, if the pattern has braces such as {a,b}.
	rank uint64
}

// matchPatterns returns the objects that the patterns match, by path. If a pattern matches nothing, it stores an error in
// l.NoMatchErr. With warnOfMissing, it logs a warning if only some of the names in a pattern's braces exist.
func (t *Lister) matchPatterns(ctx context.Context, l *Listing, warnOfMissing bool) (map[string]objectMatch, error) {
	all := make(map[string]objectMatch)
	for i, pattern := range t.Patterns {
		alternatives, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
		var missing []string
		matched := false
		for k, alternative := range alternatives {
			objects, err := t.Objects.listMatches(ctx, alternative)
			if err != nil {
				return nil, err
			}
			if literal, isLiteral := glob.LiteralPrefix(alternative); isLiteral && len(objects) == 0 {
				missing = append(missing, literal)
			}
			for _, o := range objects {
				if t.LeavesOutObject(alternative, o.Path) {
					l.Excluded = append(l.Excluded, filepos.HashPath(o.Path))
				} else if _, has := all[o.Path]; !has {
					all[o.Path] = objectMatch{o, uint64(i)<<32 | uint64(k)}
				}
			}
			if matched = matched || len(objects) > 0; len(all) > maxObjects {
				return nil, &stream.ConfigError{Err: fmt.Errorf("%s matches more than %d objects: narrow the pattern", pattern, maxObjects)}
			}
		}
		switch {
		case !matched && l.NoMatchErr == nil:
			l.NoMatchErr = &stream.ConfigError{Err: fmt.Errorf("%s matches no object", pattern)}
		case matched && len(missing) > 0 && warnOfMissing && !t.Config.Watch:
			text.Logger(t.Config).Warn("objects listed in braces do not exist", "first", missing[0], "objects", len(missing))
		}
	}
	if len(all) == 0 && len(l.Excluded) > 0 && l.NoMatchErr == nil {
		l.NoMatchErr = &stream.ConfigError{Err: fmt.Errorf("%s matches only objects that are left out, by exclude or as markers", t.Patterns[0])}
	}
	return all, nil
}

// LeavesOutObject reports whether the tap skips an object that a pattern matches. A pattern that takes any name, as a prefix does,
// skips the markers that Hadoop and Spark write.
func (t *Lister) LeavesOutObject(pattern, path string) bool {
	takesAnyName := strings.HasSuffix(pattern, "/*") || strings.HasSuffix(pattern, "/**")
	isMarker := strings.HasSuffix(path, "/_SUCCESS") || strings.HasSuffix(path, "_$folder$")
	return takesAnyName && isMarker || text.IsExcluded(t.Config, path)
}

// listMatches returns the objects that match a pattern whose braces have been expanded. It stops at one more than
// maxObjects. If nothing matches, it accepts an object whose path equals the pattern verbatim, such as one named a[1].
func (s *ObjectSource) listMatches(ctx context.Context, pattern string) (objects []Object, err error) {
	prefix, isLiteral := glob.LiteralPrefix(pattern)
	matches, recursive := glob.KeyMatcher(pattern)
	var verbatim []Object
	err = s.Store.List(ctx, prefix, recursive, func(o Object) bool {
		switch {
		case strings.HasSuffix(o.Path, "/"), s.isOutput(o.Path): // A trailing slash marks a directory.
		case matches(o.Path):
			objects = append(objects, o)
		case o.Path == pattern:
			verbatim = []Object{o}
		}
		return !isLiteral && len(objects) <= maxObjects // For a pattern without wildcards, only the first object can match.
	})
	if isLiteral && errors.Is(err, fs.ErrPermission) {
		o, err := s.Store.Stat(ctx, prefix)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		return []Object{o}, err
	}
	if len(objects) == 0 {
		objects = verbatim
	}
	return objects, err
}

// addToListing adds an object to l, as one file for each of its ranges. Consecutive ranges go to consecutive
// partitions.
func (t *Lister) addToListing(l *Listing, m objectMatch) {
	if d, ok := t.Objects.denied.Load(m.Path); ok {
		if d := d.(deniedObject); d.version == m.Version && time.Now().Before(d.retryAt) {
			l.addUnreadable(m.Path, d.err, false)
			return
		}
		t.Objects.denied.Delete(m.Path)
	}
	rangeBytes := t.rangeSize(m)
	// Objects that are spread over several partitions are not read in the order of the patterns.
	if t.IsPartitioned() {
		m.rank = 0
	}
	// The hash lets the read history tell whether the object has changed. Setting its lowest bit keeps it from being 0, which
	// the read history reserves for a partly read file.
	statHash := crc32.ChecksumIEEE(fmt.Append(nil, m.Version, " ", m.Size)) | 1
	for i := int64(0); i == 0 || i*rangeBytes < m.Size; i++ {
		extent := &Extent{Object: m.Object, ByteRange: ByteRange{i * rangeBytes, min((i+1)*rangeBytes, m.Size)}}
		path := m.Path
		if i > 0 { // Use a path that no real object can have.
			path = RangePathOf(m.Path, extent.Start)
		}
		b := t.BucketOfHash(filepos.HashPath(m.Path) + uint64(i))
		l.Buckets[b] = append(l.Buckets[b], File{
			Path: path, Name: path, Rank: m.rank, Fingerprint: filepos.Fingerprint{PathHash: filepos.HashPath(path), Ctime: max(1, m.Written.UnixNano()), StatHash: statHash},
			IsRegular: true, IsEmpty: m.Size == 0, Size: extent.End - extent.Start, Object: extent,
		})
	}
}
