package read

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

	"weir/internal/base/glob"
	"weir/internal/base/wait"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
	"weir/stream"
)

// Store is the interface through which a tap reads a store such as S3. Its methods retry transient errors until their
// context ends, so any other error is permanent. A missing object is reported as fs.ErrNotExist, and denied access as
// fs.ErrPermission. The methods are safe for concurrent use.
type Store interface {
	// List calls yield for each object whose path starts with prefix, in path order, until yield returns false. Unless
	// recursive is set, it omits objects that have a slash after the prefix.
	List(ctx context.Context, prefix string, recursive bool, yield func(Object) bool) error
	// Stat describes one object. It may be permitted where List is not.
	Stat(ctx context.Context, path string) (Object, error)
	// Open returns a download of an object from offset on. It does not send a request yet.
	Open(o Object, offset int64) Download
	// Away reports an outage of the store, by returning the error of a request that is being retried. It returns nil while
	// the store is available.
	Away() error
}

// Object describes one version of an object, as a listing reports it.
type Object struct {
	Path    string    // includes the scheme and the bucket
	Size    int64     // in bytes; a download may differ, as when the store decompresses the object while serving it
	Written time.Time // modification time
	Version string    // changes with the content
}

// Download reads one version of an object. It is not safe for concurrent use.
type Download interface {
	// Read behaves like io.Reader.Read. It returns ErrReplaced if the store has a different version by now.
	Read(ctx context.Context, p []byte) (int, error)
	Close()
}

// ErrReplaced reports that an object's version differs from the one that was listed.
var ErrReplaced = errors.New("the object was replaced while it was read")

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
	// firstListTimeout is how long Partitions waits for a listing.
	firstListTimeout = 3 * time.Second
	// deniedRetryDelay is how long listings omit an object to which access was denied.
	deniedRetryDelay = time.Minute
)

// NewObjectsTap returns a tap that reads the objects of a store that match the glob patterns.
//
// cfg.Shared means that the nodes of the role divide the input among themselves. The objects are then hashed into up to
// 64 partitions. The code calls these hash buckets, which have nothing to do with the store's buckets. A large object that
// is neither compressed nor CSV is split into byte ranges, which go to different partitions. Without cfg.Shared, the objects
// form one partition of this node, and are read in the order in which the patterns would list local files.
//
// With cfg.Watch, the tap keeps listing the store, and reads a new object as soon as it is listed, since objects only
// appear when they are complete.
func NewObjectsTap(store Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	tap, err := NewGlobTap(patterns, cfg)
	if err != nil {
		return nil, err
	}
	t := tap.(*filesTap)
	// The tap must not read the pipeline's own output. cfg.Series holds the name templates of the sinks that write a series
	// of files or objects.
	t.objects = &objectStoreState{store: store, isOutput: fileseries.Matcher(cfg.Series...), rangeBytes: minRangeBytes, listPermit: make(chan struct{}, 1)}
	return objectsTap{incrementalTap{filesTap: t}}, nil
}

// NewOrderedObjectsTap is NewObjectsTap with a single partition even if cfg.Shared is set. One node at a time reads it,
// and another can take over.
func NewOrderedObjectsTap(store Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	t, err := NewObjectsTap(store, patterns, cfg)
	if err == nil {
		t.(objectsTap).objects.singlePartition.Store(true)
	}
	return t, err
}

// objectStoreState is the additional state of a filesTap whose files are objects in a store.
type objectStoreState struct {
	store      Store
	isOutput   func(path string) bool // reports whether the pipeline itself writes the object
	rangeBytes int64                  // size of the byte ranges into which a large object is split
	listPermit chan struct{}          // semaphore of size one, held while objects are listed
	denied     sync.Map               // maps a path to its deniedObject

	// singlePartition is set if the tap has only one partition even with cfg.Shared.
	singlePartition atomic.Bool
	// pinnedVersions holds, by path, the version that all partitions must read of each object that is split into ranges. The
	// first listing of a run sets it, in pinVersions. It is nil before that.
	pinnedVersions atomic.Pointer[map[string]objectMatch]
}

// deniedObject records that access to one version of an object was denied.
type deniedObject struct {
	version string
	err     error
	retryAt time.Time
}

// objectsTap reads objects with the code for local files: the embedded incrementalTap, which reads the files that the
// read history does not cover. Listing a store needs a context and may block, so each method first refreshes the cached
// listing, and then delegates to the embedded tap, which uses that listing.
type objectsTap struct{ incrementalTap }

// Conform makes the tap divide its input as the role has done so far: into one partition, or into 64. Stored positions are
// valid only for that division. knownPartitions are the role's partitions in the Raft log. The names of hash buckets end in
// "#" and a number. Conform is one of the optional methods in connector.TapCapabilities.
func (t objectsTap) Conform(knownPartitions []string) {
	switch {
	case slices.Contains(knownPartitions, t.partition):
		t.objects.singlePartition.Store(true)
	case slices.ContainsFunc(knownPartitions, func(name string) bool { return strings.HasPrefix(name, t.partition+"#") }):
		t.objects.singlePartition.Store(false)
	}
}

// Partitions implements stream.Tap. If the listing takes too long, it returns all 64 possible partitions instead of
// waiting. weir reports a tap's status by partition, so the user can then see that the tap is waiting for its store.
func (t objectsTap) Partitions(ctx context.Context) (names []string, err error) {
	if t.isPartitioned() {
		listCtx, cancel := context.WithTimeout(ctx, firstListTimeout)
		defer cancel()
		t.objects.pinnedVersions.Store(nil) // A new run starts.
		err = t.refreshListing(listCtx, true)
	}
	if err == nil {
		return t.incrementalTap.Partitions(ctx)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	for i := range maxBuckets {
		names = append(names, fmt.Sprintf("%s#%d", t.partition, i))
	}
	return names, nil
}

func (t objectsTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	// A read history without a position means that a new generation starts. It may belong to a second run that another node
	// has started long after this node's listing, so the pinned versions may be out of date.
	if len(position) == 0 && len(t.history) > 0 {
		t.objects.pinnedVersions.Store(nil)
	}
	if err := t.refreshListing(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.Open(ctx, partition, position)
}

// Again reopens the partition at its start. first is the position that its first record had in an earlier read, by
// which the tap detects that the input was replaced since. It implements stream.Comparer.
func (t objectsTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	if err := t.refreshListing(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.Again(ctx, partition, first)
}

// SkipHistory returns a tap that skips what the read history covers. It implements stream.RereadTap.
func (t objectsTap) SkipHistory(history []byte) stream.Tap {
	return objectsTap{incrementalTap{t.filesTap, history}}
}

// Unread reports whether the partition may have objects that the read history does not cover. It implements
// stream.RereadTap.
func (t objectsTap) Unread(ctx context.Context, partition string, history []byte) (bool, error) {
	if err := t.refreshListing(ctx, false); err != nil {
		return false, err
	}
	return t.incrementalTap.Unread(ctx, partition, history)
}

// ReadHistory returns the read history extended by everything before position. It implements stream.RereadTap.
func (t objectsTap) ReadHistory(ctx context.Context, partition string, history []byte, position stream.Position) ([]byte, error) {
	if err := t.refreshListing(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.ReadHistory(ctx, partition, history, position)
}

// Waits returns why the tap is waiting for its store, or "" if it is not.
func (t objectsTap) Waits() string {
	if err := t.objects.store.Away(); err != nil {
		return err.Error()
	}
	return ""
}

// Lag implements stream.LagTap. It fails rather than wait for an unavailable store.
func (t objectsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	// Away returns an error while the store is unavailable.
	err := t.objects.store.Away()
	// Listings are numbered from 1 in seq, so 0 means that there has been none yet.
	if last, _ := t.currentListing(false); err == nil && (t.cfg.Watch || last.seq == 0) {
		err = t.refreshListing(ctx, false)
	}
	if err != nil {
		return stream.Lag{}, err
	}
	return t.incrementalTap.Lag(ctx, partition, acked)
}

// refreshListing makes sure that the cached listing is current. With mustRelist, that means one which was started after
// the call. Otherwise any listing that has not expired is good enough.
func (t objectsTap) refreshListing(ctx context.Context, mustRelist bool) error {
	seqAtCall := t.listings.startedSeq.Load()
	if err := wait.Acquire(ctx, t.objects.listPermit); err != nil {
		return err
	}
	defer func() { <-t.objects.listPermit }()
	last, _ := t.currentListing(false)
	if last.seq > seqAtCall || !mustRelist && time.Now().Before(last.expiresAt) {
		return nil
	}
	l, startedAt := &fileListing{seq: t.listings.startedSeq.Add(1), unreadable: make(map[string]error)}, time.Now()
	all, err := t.matchPatterns(ctx, l, last.seq == 0)
	if err != nil {
		return err
	}
	if t.isPartitioned() && !t.cfg.Watch {
		t.pinVersions(l, all)
	}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		t.addToListing(l, all[path])
	}
	for _, files := range l.buckets {
		slices.SortFunc(files, func(a, b listedFile) int { return cmp.Compare(a.path, b.path) })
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
func (t objectsTap) pinVersions(l *fileListing, all map[string]objectMatch) {
	splitObjects := make(map[string]objectMatch)
	for path, m := range all {
		if m.Size > t.rangeSize(m) {
			splitObjects[path] = m
		}
	}
	t.objects.pinnedVersions.CompareAndSwap(nil, &splitObjects)
	pinned := *cmp.Or(t.objects.pinnedVersions.Load(), &splitObjects)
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
func (t objectsTap) rangeSize(m objectMatch) int64 {
	if t.isPartitioned() && text.CanStartAtAnyLine(t.cfg) && text.CompressionByName(m.Path) == "" {
		return t.objects.rangeBytes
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
// l.noMatchErr. With warnOfMissing, it logs a warning if only some of the names in a pattern's braces exist.
func (t objectsTap) matchPatterns(ctx context.Context, l *fileListing, warnOfMissing bool) (map[string]objectMatch, error) {
	all := make(map[string]objectMatch)
	for i, pattern := range t.patterns {
		alternatives, _ := glob.ExpandBraces(pattern) // The pattern has been validated.
		var missing []string
		matched := false
		for k, alternative := range alternatives {
			objects, err := t.objects.listMatches(ctx, alternative)
			if err != nil {
				return nil, err
			}
			if literal, isLiteral := glob.LiteralPrefix(alternative); isLiteral && len(objects) == 0 {
				missing = append(missing, literal)
			}
			for _, o := range objects {
				if _, has := all[o.Path]; !has {
					all[o.Path] = objectMatch{o, uint64(i)<<32 | uint64(k)}
				}
			}
			if matched = matched || len(objects) > 0; len(all) > maxObjects {
				return nil, &stream.ConfigError{Err: fmt.Errorf("%s matches more than %d objects: narrow the pattern", pattern, maxObjects)}
			}
		}
		switch {
		case !matched && l.noMatchErr == nil:
			l.noMatchErr = &stream.ConfigError{Err: fmt.Errorf("%s matches no object", pattern)}
		case matched && len(missing) > 0 && warnOfMissing && !t.cfg.Watch:
			text.Logger(t.cfg).Warn("objects listed in braces do not exist", "first", missing[0], "objects", len(missing))
		}
	}
	return all, nil
}

// listMatches returns the objects that match a pattern whose braces have been expanded. It stops at one more than
// maxObjects. If nothing matches, it accepts an object whose path equals the pattern verbatim, such as one named a[1].
func (s *objectStoreState) listMatches(ctx context.Context, pattern string) (objects []Object, err error) {
	prefix, isLiteral := glob.LiteralPrefix(pattern)
	matches, recursive := glob.KeyMatcher(pattern)
	var verbatim []Object
	err = s.store.List(ctx, prefix, recursive, func(o Object) bool {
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
		o, err := s.store.Stat(ctx, prefix)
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
func (t objectsTap) addToListing(l *fileListing, m objectMatch) {
	if d, ok := t.objects.denied.Load(m.Path); ok {
		if d := d.(deniedObject); d.version == m.Version && time.Now().Before(d.retryAt) {
			l.addUnreadable(m.Path, d.err, false)
			return
		}
		t.objects.denied.Delete(m.Path)
	}
	rangeBytes := t.rangeSize(m)
	// Objects that are spread over several partitions are not read in the order of the patterns.
	if t.isPartitioned() {
		m.rank = 0
	}
	// The hash lets the read history tell whether the object has changed. Setting its lowest bit keeps it from being 0, which
	// the read history reserves for a partly read file.
	statHash := crc32.ChecksumIEEE(fmt.Append(nil, m.Version, " ", m.Size)) | 1
	for i := int64(0); i == 0 || i*rangeBytes < m.Size; i++ {
		extent := &objectExtent{Object: m.Object, byteRange: byteRange{i * rangeBytes, min((i+1)*rangeBytes, m.Size)}}
		path := m.Path
		if i > 0 { // Use a path that no real object can have.
			path = rangePathOf(m.Path, extent.start)
		}
		b := t.bucketOfHash(hashPath(m.Path) + uint64(i))
		l.buckets[b] = append(l.buckets[b], listedFile{
			path: path, name: path, rank: m.rank, fileFingerprint: fileFingerprint{hashPath(path), max(1, m.Written.UnixNano()), statHash},
			isRegular: true, isEmpty: m.Size == 0, size: extent.end - extent.start, object: extent,
		})
	}
}

// rangePathPrefix starts the synthetic path of every range of an object but the first.
const rangePathPrefix = "the range at byte "

func rangePathOf(object string, start int64) string {
	return fmt.Sprintf("%s%d of %s", rangePathPrefix, start, object)
}

// objectExtent is an object, or a range of one, that is read as if it were a file.
type objectExtent struct {
	Object
	byteRange
}

// isRange reports whether the extent is only one of several of its object.
func (p *objectExtent) isRange() bool { return p.start > 0 || p.end < p.Size }
