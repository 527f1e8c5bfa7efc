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

// DefaultCacheBytes is the default bound of a cache: room for two versions of a model of 4 GB.
const DefaultCacheBytes = 10 << 30

// Config says where a Store keeps files, and how it reaches other nodes.
type Config struct {
	// Dir is a directory for the cache alone. Stores of any process of the user may share it. "" = weir/ship in the user's cache
	// directory, or a directory of the user in os.TempDir if that cannot be made.
	Dir      string
	BytesMax int64                                                    // 0 = DefaultCacheBytes
	Peers    func() []topology.NodeID                                 // the nodes to ask, this one included; nil = none
	Open     func(context.Context, topology.NodeID) (net.Conn, error) // a stream to the Handle of a node's Store
	Patience time.Duration                                            // how long Fetch and Keep try without progress; 0 = 15 s
	Log      *slog.Logger                                             // nil = discard
}

// Store is the cache of a node, and what the node offers. Its methods may be called concurrently.
type Store struct {
	cfg       Config
	freeBytes func(dir string) int64

	mu     sync.Mutex
	offers []*Bundle
}

// New makes a Store. It touches no file.
func New(cfg Config) *Store {
	cfg.BytesMax, cfg.Patience = cmp.Or(cfg.BytesMax, DefaultCacheBytes), cmp.Or(cfg.Patience, 15*time.Second)
	if cfg.Peers == nil {
		cfg.Peers = func() []topology.NodeID { return nil }
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Store{cfg: cfg, freeBytes: freeBytes}
}

// Offer serves b to peers from where its files are, without a copy, until withdraw is called.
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

// offered returns the latest offer of a hash, or nil.
func (s *Store) offered(hash string) *Bundle {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range slices.Backward(s.offers) {
		if b.Hash == hash {
			return b
		}
	}
	return nil
}

// Fetch is Keep, and also makes a directory with a verified copy of the bundle. The copy is the caller's own, and programs may
// write to it. release removes it.
func (s *Store) Fetch(ctx context.Context, hash string) (dir string, release func(), err error) {
	l, err := s.download(ctx, hash, true)
	if err != nil {
		return "", nil, err
	}
	return l.dir, sync.OnceFunc(l.release), nil
}

// Pin brings into the cache what that lacks of a bundle, from any nodes that have it. The bundle is not evicted until release is
// called or the process ends. See ErrRejected for the errors.
func (s *Store) Pin(ctx context.Context, hash string) (release func(), err error) {
	l, err := s.download(ctx, hash, false)
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(l.release), nil
}

// Import is Keep for a bundle that Bundle.WriteWithout has written to r. It returns the bundle's hash when the files are on the disk. The
// caller ends a Read that blocks.
func (s *Store) Import(ctx context.Context, r io.Reader) (hash string, release func(), err error) {
	defer func() {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("the shipped files end too early: send them again")
		}
	}()
	in := bufio.NewReaderSize(r, bufferBytes)
	text, err := readText(in)
	if err != nil {
		return "", nil, err
	}
	m, err := parse(text)
	if err != nil {
		return "", nil, err
	}
	c, err := s.cache(true)
	if err != nil {
		return "", nil, err
	}
	l, err := s.admit(ctx, c, m, false)
	if err != nil {
		return "", nil, err
	}
	for _, e := range m.files {
		if err = c.take(ctx, in, e); err != nil {
			break
		}
	}
	if err == nil {
		err = c.putManifest(ctx, m, true)
	}
	if err != nil {
		l.release()
		return "", nil, c.explain(err)
	}
	return m.hash, sync.OnceFunc(l.release), nil
}

// take reads the next file of Take.
func (c cache) take(ctx context.Context, in *bufio.Reader, e entry) error {
	status, err := in.ReadByte()
	switch {
	case err != nil:
		return err
	case status == no && c.verify(e.hash):
		return c.sync(e.hash)
	case status == no:
		return fmt.Errorf("%q is no longer in the cache of shipped files: send it again", e.name)
	case status != yes:
		return hasChanged(e.name)
	}
	c.verify(e.hash)
	p, err := c.await(ctx, e)
	if err != nil {
		return err
	}
	if p == nil {
		_, err = io.CopyN(io.Discard, in, e.size+1)
	} else {
		defer p.close()
		if err = p.reset(); err == nil {
			err = p.receive(in)
		}
	}
	if errors.Is(err, errMismatch) {
		return hasChanged(e.name)
	} else if err != nil {
		return err
	}
	return c.sync(e.hash)
}

// CachedHashes returns those of the hashes whose files are in the cache, for Bundle.WriteWithout.
func (s *Store) CachedHashes(hashes []string) (has []string) {
	c, err := s.cache(false)
	for _, hash := range hashes {
		if err == nil && isHash(hash) && c.size(hash) >= 0 {
			has = append(has, hash)
		}
	}
	return has
}

// pause waits for another holder of a lock. flock(2) cannot be interrupted, so locks are polled.
func pause(ctx context.Context) error { return wait.Sleep(ctx, 20*time.Millisecond) }
