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

// Store is where the files of a tap are if they are on no disk. Its methods retry until their context ends, so any other error lasts.
// An object that is missing is fs.ErrNotExist, and one that is denied fs.ErrPermission. Any goroutine may call the methods.
type Store interface {
	// List calls each for the objects whose paths begin with prefix, in the order of the paths, until it returns false. Unless deep, it
	// leaves out those with a slash behind the prefix.
	List(ctx context.Context, prefix string, deep bool, each func(Object) bool) error
	// Stat returns one object. It may be allowed where List is not.
	Stat(ctx context.Context, path string) (Object, error)
	// Open returns the bytes of an object from an offset on. It sends nothing.
	Open(o Object, offset int64) Download
	// Away returns why a request is being retried; nil: none is.
	Away() error
}

// Object is what a listing says of one version of an object.
type Object struct {
	Path    string // with the scheme and the bucket
	Size    int64  // bytes; a download may have more or fewer
	Written time.Time
	Version string // differs for another content
}

// Download reads one version of an object. One goroutine at a time uses it.
type Download interface {
	// Read is that of an io.Reader. Its error is ErrReplaced if the store has another version by now.
	Read(ctx context.Context, p []byte) (int, error)
	Close()
}

// ErrReplaced says that an object has another version than the one that was listed.
var ErrReplaced = errors.New("the object was replaced while it was read")

const (
	// objectsMax is the most objects that a tap lists, as for the files of a glob: their list takes some 300 MB.
	objectsMax = 1 << 20
	// storeListEvery is listEvery for a store, which bills each request.
	storeListEvery = 2 * time.Second
	// storeListEveryMax bounds the pause after slow listings, which may have waited for the store for hours.
	storeListEveryMax = 5 * time.Minute
	// firstListMax is how long Partitions waits for a listing.
	firstListMax = 3 * time.Second
	// deniedFor is how long listings leave out an object that could not be opened.
	deniedFor = time.Minute
)

// NewObjectsTap is Glob for the objects of a store. If cfg.Shared, they are up to 64 partitions, and a large object that is neither compressed
// nor CSV is read in ranges. Else they are one partition of this node, in the order of a glob. A watched object is read as soon as it is
// listed, since it is complete by then.
func NewObjectsTap(store Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	made, err := NewGlobTap(patterns, cfg)
	if err != nil {
		return nil, err
	}
	t := made.(*filesTap)
	t.objects = &objects{store: store, output: fileseries.Matcher(cfg.Series...), each: rangeBytesMin, turn: make(chan struct{}, 1)}
	return objectsTap{beyond{filesTap: t}}, nil
}

// NewOrderedObjectsTap is Objects with one partition even if cfg.Shared. Then one node at a time reads it, and another can take it over.
func NewOrderedObjectsTap(store Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	t, err := NewObjectsTap(store, patterns, cfg)
	if err == nil {
		t.(objectsTap).objects.ordered.Store(true)
	}
	return t, err
}

// ObjectVersions returns the version of each object that Objects would read now, by path.
func ObjectVersions(ctx context.Context, store Store, patterns []string, cfg text.Config) (map[string]string, error) {
	t, err := NewObjectsTap(store, patterns, cfg)
	if err != nil {
		return nil, err
	}
	all, err := t.(objectsTap).match(ctx, new(listing), false)
	versions := make(map[string]string, len(all))
	for path, m := range all {
		versions[path] = m.Version
	}
	return versions, err
}

// objects is what a tap of files has if these are in a store.
type objects struct {
	store  Store
	output func(path string) bool // the pipeline writes it
	each   int64                  // bytes of a range
	turn   chan struct{}          // its one place is taken while objects are listed
	denied sync.Map               // by path, denial

	ordered atomic.Bool                        // A shared tap has only one partition.
	pinned  atomic.Pointer[map[string]matched] // see pin; nil: the run has no listing yet
}

// denial says that an object could not be opened.
type denial struct {
	version string
	why     error
	until   time.Time
}

// objectsTap lists the objects before each call of the tap of files, which works with the last listing.
type objectsTap struct{ beyond }

// Conform gives the tap the form in which its reading has begun, since the positions of one form mean nothing to the other. Releases
// before 0.4.0 always divide a shared tap.
func (t objectsTap) Conform(logged []string, older bool) {
	switch {
	case slices.Contains(logged, t.partition):
		t.objects.ordered.Store(true)
	case older, slices.ContainsFunc(logged, func(name string) bool { return strings.HasPrefix(name, t.partition+"#") }):
		t.objects.ordered.Store(false)
	}
}

// Partitions names all that there may be if the listing takes long. So the status has partitions that say why they wait.
func (t objectsTap) Partitions(ctx context.Context) (names []string, err error) {
	if t.apart() {
		short, cancel := context.WithTimeout(ctx, firstListMax)
		defer cancel()
		t.objects.pinned.Store(nil) // a run begins
		err = t.list(short, true)
	}
	if err == nil {
		return t.beyond.Partitions(ctx)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	for i := range bucketsMax {
		names = append(names, fmt.Sprintf("%s#%d", t.partition, i))
	}
	return names, nil
}

func (t objectsTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if len(at) == 0 && len(t.ledger) > 0 { // another node may have begun a later run, long after this one listed
		t.objects.pinned.Store(nil)
	}
	if err := t.list(ctx, true); err != nil {
		return nil, err
	}
	return t.beyond.Open(ctx, partition, at)
}

// Again implements stream.Comparer.
func (t objectsTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	if err := t.list(ctx, true); err != nil {
		return nil, err
	}
	return t.beyond.Again(ctx, partition, first)
}

// Beyond implements stream.RereadTap.
func (t objectsTap) Beyond(ledger []byte) stream.Tap { return objectsTap{beyond{t.filesTap, ledger}} }

// Unread implements stream.RereadTap.
func (t objectsTap) Unread(ctx context.Context, partition string, ledger []byte) (bool, error) {
	if err := t.list(ctx, false); err != nil {
		return false, err
	}
	return t.beyond.Unread(ctx, partition, ledger)
}

// Ledger implements stream.RereadTap.
func (t objectsTap) Ledger(ctx context.Context, partition string, ledger []byte, at stream.Position) ([]byte, error) {
	if err := t.list(ctx, true); err != nil {
		return nil, err
	}
	return t.beyond.Ledger(ctx, partition, ledger, at)
}

// Waits says why the tap waits for its store; "": it does not.
func (t objectsTap) Waits() string {
	if err := t.objects.store.Away(); err != nil {
		return err.Error()
	}
	return ""
}

// Lag implements stream.LagTap. It does not wait for a store that is away.
func (t objectsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	err := t.objects.store.Away()
	if last, _ := t.listing(false); err == nil && (t.cfg.Watch || last.number == 0) {
		err = t.list(ctx, false)
	}
	if err != nil {
		return stream.Lag{}, err
	}
	return t.beyond.Lag(ctx, partition, acked)
}

// list makes sure that the last listing was begun after the call. If not exact, a recent one will do.
func (t objectsTap) list(ctx context.Context, exact bool) error {
	before := t.lister.begun.Load()
	if err := wait.Acquire(ctx, t.objects.turn); err != nil {
		return err
	}
	defer func() { <-t.objects.turn }()
	last, _ := t.listing(false)
	if last.number > before || !exact && time.Now().Before(last.stale) {
		return nil
	}
	l, began := &listing{number: t.lister.begun.Add(1), unread: make(map[string]error)}, time.Now()
	all, err := t.match(ctx, l, last.number == 0)
	if err != nil {
		return err
	}
	if t.apart() && !t.cfg.Watch {
		t.pin(l, all)
	}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		t.add(l, all[path])
	}
	for _, files := range l.buckets {
		slices.SortFunc(files, func(a, b found) int { return cmp.Compare(a.path, b.path) })
	}
	l.took = time.Since(began) // It includes retries, so one slow listing may only mean that the store was away.
	l.stale = time.Now().Add(max(storeListEvery, min(listShare*min(l.took, last.took), storeListEveryMax)))
	t.lister.mu.Lock()
	defer t.lister.mu.Unlock()
	t.lister.last = l
	return nil
}

// pin gives the objects with several ranges the versions that the first listing of the run had. Each partition lists when it opens, so it
// would otherwise read its range of a new version, and no request would fail.
func (t objectsTap) pin(l *listing, all map[string]matched) {
	ranged := make(map[string]matched)
	for path, m := range all {
		if m.Size > t.rangeBytes(m) {
			ranged[path] = m
		}
	}
	t.objects.pinned.CompareAndSwap(nil, &ranged)
	first := *cmp.Or(t.objects.pinned.Load(), &ranged)
	for path := range ranged {
		if _, had := first[path]; !had { // the partitions of its other ranges may be done
			delete(all, path)
			l.leave(path, errors.New("it was written after the run began: run again to read it"), false)
		}
	}
	maps.Copy(all, first)
}

// rangeBytes returns the size of the ranges in which an object is read.
func (t objectsTap) rangeBytes(m matched) int64 {
	if t.apart() && text.CanStartAtAnyLine(t.cfg) && text.CompressionByName(m.Path) == "" {
		return t.objects.each
	}
	return max(m.Size, 1)
}

// matched is an object that a pattern names.
type matched struct {
	Object
	rank uint64 // see match
}

// match returns the objects that the patterns name, by path. It notes in l if a pattern names none.
func (t objectsTap) match(ctx context.Context, l *listing, warn bool) (map[string]matched, error) {
	all := make(map[string]matched)
	for i, pattern := range t.patterns {
		words, _ := glob.ExpandBraces(pattern) // it was checked
		var absent []string
		some := false
		for k, word := range words {
			named, err := t.objects.find(ctx, word)
			if err != nil {
				return nil, err
			}
			if content, plain := glob.LiteralPrefix(word); plain && len(named) == 0 {
				absent = append(absent, content)
			}
			for _, o := range named {
				if _, has := all[o.Path]; !has {
					all[o.Path] = matched{o, uint64(i)<<32 | uint64(k)}
				}
			}
			if some = some || len(named) > 0; len(all) > objectsMax {
				return nil, &stream.ConfigError{Err: fmt.Errorf("%s matches more than %d objects: narrow the pattern", pattern, objectsMax)}
			}
		}
		switch {
		case !some && l.unmatched == nil:
			l.unmatched = &stream.ConfigError{Err: fmt.Errorf("%s matches no object", pattern)}
		case some && len(absent) > 0 && warn && !t.cfg.Watch:
			text.Logger(t.cfg).Warn("objects that braces name are not there", "first", absent[0], "objects", len(absent))
		}
	}
	return all, nil
}

// find returns the objects that a word names, and at most one above objectsMax. If it names none, a key that is itself called a[1] matches.
func (s *objects) find(ctx context.Context, word string) (named []Object, err error) {
	prefix, plain := glob.LiteralPrefix(word)
	matches, deep := glob.KeyMatcher(word)
	var asWritten []Object
	err = s.store.List(ctx, prefix, deep, func(o Object) bool {
		switch {
		case strings.HasSuffix(o.Path, "/"), s.output(o.Path): // the first marks a directory
		case matches(o.Path):
			named = append(named, o)
		case o.Path == word:
			asWritten = []Object{o}
		}
		return !plain && len(named) <= objectsMax // the key that equals the prefix comes first
	})
	if plain && errors.Is(err, fs.ErrPermission) {
		o, err := s.store.Stat(ctx, prefix)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		return []Object{o}, err
	}
	if len(named) == 0 {
		named = asWritten
	}
	return named, err
}

// add puts an object into a listing, or its ranges. These go to one partition after the other.
func (t objectsTap) add(l *listing, m matched) {
	if d, ok := t.objects.denied.Load(m.Path); ok {
		if d := d.(denial); d.version == m.Version && time.Now().Before(d.until) {
			l.leave(m.Path, d.why, false)
			return
		}
		t.objects.denied.Delete(m.Path)
	}
	each := t.rangeBytes(m)
	if t.apart() {
		m.rank = 0
	}
	id := crc32.ChecksumIEEE(fmt.Append(nil, m.Version, " ", m.Size)) | 1
	for i := int64(0); i == 0 || i*each < m.Size; i++ {
		part := &part{Object: m.Object, span: span{i * each, min((i+1)*each, m.Size)}}
		path := m.Path
		if i > 0 { // no object has such a path
			path = rangePathOf(m.Path, part.first)
		}
		b := t.bucketOf(keyOf(m.Path) + uint64(i))
		l.buckets[b] = append(l.buckets[b], found{
			path: path, name: path, rank: m.rank, stamp: stamp{keyOf(path), max(1, m.Written.UnixNano()), id},
			regular: true, empty: m.Size == 0, size: part.end - part.first, part: part,
		})
	}
}

// rangePath begins the path of each range of an object but the first.
const rangePath = "the range at byte "

func rangePathOf(object string, first int64) string {
	return fmt.Sprintf("%s%d of %s", rangePath, first, object)
}

// part is an object, or a range of one, that is read as a file.
type part struct {
	Object
	span
}

// ranged reports whether the object has other parts.
func (p *part) ranged() bool { return p.first > 0 || p.end < p.Size }
