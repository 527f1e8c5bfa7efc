package ship

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// DefaultCacheBytes is the default size limit of a cache. It is enough for two versions of a 4 GB machine learning
// model.
const DefaultCacheBytes = 10 << 30

// Config specifies where a Store caches files, and how it reaches other nodes.
type Config struct {
	// BuiltFiles returns the paths, relative to a directory of a working copy, of what weir itself has put there. It may be nil.
	BuiltFiles func(dir string) []string
	// Dir is a directory reserved for the cache. Stores in any process of the same user may share it. If it is empty,
	// the Store uses weir/hosts/HOST/ship in the user's cache directory, or a directory in os.TempDir if that cannot be
	// created.
	Dir      string
	BytesMax int64                                                    // size limit of the cache; 0 means DefaultCacheBytes
	Peers    func() []topology.NodeID                                 // the nodes to download from, including this one; may be nil
	Open     func(context.Context, topology.NodeID) (net.Conn, error) // opens a stream to a node's Store.Handle
	// OpenFile opens a single file at an offset, for a peer's LocateFile or StreamFile. The peer receives ErrNotServed and
	// the errors that match ErrRejected. OpenFile may be nil.
	OpenFile func(ctx context.Context, key []byte, from int64) (io.ReadCloser, Location, error)
	// Patience is the stall timeout: how long Fetch and Pin continue without progress. Zero means 15 s.
	Patience time.Duration
	Log      *slog.Logger // nil discards the log
}

// Store gives a node access to bundles, the sets of files that are shipped with pipelines. It downloads bundles from
// peers into a size-limited cache on disk. It serves to peers the bundles in that cache, and also those that originate
// on this node and were passed to Offer. Its methods may be called concurrently.
type Store struct {
	cfg           Config
	diskFreeBytes func(dir string) int64 // replaced in tests

	mu     sync.Mutex
	offers []*Bundle // the bundles that Offer is serving
}

// New creates a Store. It does not access the file system.
func New(cfg Config) *Store {
	cfg.BytesMax, cfg.Patience = cmp.Or(cfg.BytesMax, DefaultCacheBytes), cmp.Or(cfg.Patience, 15*time.Second)
	if cfg.Peers == nil {
		cfg.Peers = func() []topology.NodeID { return nil }
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Store{cfg: cfg, diskFreeBytes: diskFreeBytes}
}

// Offer serves b to peers directly from its original files, without copying them to the cache, until withdraw is
// called.
func (s *Store) Offer(b *Bundle) (withdraw func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.offers = append(s.offers, b)
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.offers, b)
		s.offers = slices.Delete(s.offers, i, i+1)
	})
}

// findOffer returns the most recently offered bundle with the given hash, or nil.
func (s *Store) findOffer(hash string) *Bundle {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range slices.Backward(s.offers) {
		if b.Hash == hash {
			return b
		}
	}
	return nil
}

// Fetch downloads and protects a bundle as Pin does, and also creates a directory with a verified working copy of it.
// The copy is private to the caller, and programs may write to it. release removes it, apart from what FindWritten finds.
func (s *Store) Fetch(ctx context.Context, hash string) (dir string, release func(), err error) {
	lease, err := s.acquireBundle(ctx, hash, true) // with a working copy
	if err != nil {
		return "", nil, err
	}
	return lease.workDir, sync.OnceFunc(lease.release), nil
}

// Pin downloads any missing files of a bundle into the cache, from whichever nodes have them. The bundle is protected
// from eviction until release is called or the process exits. An error that matches ErrRejected is permanent, and any
// other may go away on a retry.
func (s *Store) Pin(ctx context.Context, hash string) (release func(), err error) {
	lease, err := s.acquireBundle(ctx, hash, false) // without a working copy
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(lease.release), nil
}

// Import is like Pin, but reads the bundle from r, an upload that a client has written with Bundle.WriteUpload. An upload
// consists of the bundle's manifest, followed by its files. Import returns the bundle's hash once the files are durable.
// ctx does not interrupt a blocked read from r, so the caller must do that.
func (s *Store) Import(ctx context.Context, r io.Reader) (hash string, release func(), err error) {
	defer func() {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("the shipped files end too early: send them again")
		}
	}()
	in := bufio.NewReaderSize(r, streamBufferBytes)
	text, err := readManifestBytes(in)
	if err != nil {
		return "", nil, err
	}
	m, err := parseManifest(text)
	if err != nil {
		return "", nil, err
	}
	cache, err := s.findAndOpenCache(true) // creates the directory if necessary
	if err != nil {
		return "", nil, err
	}
	// The lease reserves space in the cache and prevents eviction. No working copy is needed.
	lease, err := s.acquireLease(ctx, cache, m, false)
	if err != nil {
		return "", nil, err
	}
	for _, entry := range m.uniqueFiles {
		if err = cache.importFile(ctx, in, entry); err != nil {
			break
		}
	}
	if err == nil {
		err = cache.storeManifest(ctx, m, true) // durably, with fsync
	}
	if err != nil {
		lease.release()
		return "", nil, cache.wrapDiskFull(err)
	}
	return m.hash, sync.OnceFunc(lease.release), nil
}

// importFile reads the next file of an upload, and makes it durable.
//
// Each file starts with a status byte. statusOK is followed by the content, and then by a second status byte that says
// whether the uploader could send it intact. statusMissing means that the uploader has omitted the file, which must then
// already be in the cache.
func (c cacheDir) importFile(ctx context.Context, in *bufio.Reader, entry manifestEntry) error {
	status, err := in.ReadByte()
	switch {
	case err != nil:
		return err
	case status == statusMissing && c.verifyOrRemove(entry.hash): // the uploader has omitted the file
		return c.syncFile(entry.hash)
	case status == statusMissing:
		return fmt.Errorf("%q is no longer in the cache of shipped files: send it again", entry.name)
	case status != statusOK:
		return fileChangedError(entry.name)
	}
	c.verifyOrRemove(entry.hash) // Remove a cached copy if it is corrupt.
	// Lock the temporary file that receives the content. tempFile is nil if the file is already cached.
	tempFile, err := c.lockPartial(ctx, entry)
	if err != nil {
		return err
	}
	if tempFile == nil {
		_, err = io.CopyN(io.Discard, in, entry.size+1) // already cached: skip the content and the second status byte
	} else {
		defer tempFile.close()
		if err = tempFile.reset(); err == nil {
			err = tempFile.receive(in)
		}
	}
	if errors.Is(err, errHashMismatch) {
		return fileChangedError(entry.name)
	} else if err != nil {
		return err
	}
	return c.syncFile(entry.hash)
}

// CachedHashes returns the subset of hashes whose files are in the cache. A client passes them to Bundle.WriteUpload,
// which omits those files from the upload.
func (s *Store) CachedHashes(hashes []string) (cached []string) {
	cache, err := s.findAndOpenCache(false)
	for _, hash := range hashes {
		if err == nil && isHash(hash) && cache.fileSize(hash) >= 0 {
			cached = append(cached, hash)
		}
	}
	return cached
}

// waitForLockRetry sleeps between two attempts to take a file lock. Locks are polled, because a blocking flock(2)
// cannot be canceled.
func waitForLockRetry(ctx context.Context) error { return wait.Sleep(ctx, 20*time.Millisecond) }
