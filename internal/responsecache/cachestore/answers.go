// Package cachestore keeps what costly calls have returned, and implements package answer. DESIGN.md says where, and in which format.
//
//	role ──> Memory, Journal ──> link ══ one stream ══> session ──> keeper ──> store
//
// A role reaches a store on its own node in the same way. Service.Run waits for all goroutines: one for each keeper, three for each link,
// and one for each piece that is on its way. Serve has two of its own.
package cachestore

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/topology"
)

// Config is what a Service needs of its node.
type Config struct {
	Self topology.NodeID
	// Dir has the store that this node may open. If it is empty, there is none.
	Dir string
	// OfRun says that Dir belongs to one run, and has all its answers. Several nodes of a machine may have the same Dir: whichever locks
	// it serves the others. Without OfRun it has only journals.
	OfRun  bool
	NoSync bool
	Ledger shardhost.ClusterLog
	Stores *shardhost.Host
	// Dial opens a stream to the Serve of a node, which may be this one.
	Dial func(context.Context, topology.NodeID) (net.Conn, error)
	// Beat blocks while a node answers, and breaks its streams when it has died.
	Beat func(context.Context, topology.NodeID) error
	// Older reports whether a node runs a release without this package.
	Older func(topology.NodeID) bool
	// Upgraded reports whether all nodes are known to have consensus.NewestRules.
	Upgraded func() bool
	Log      *slog.Logger
}

// Service is a node's access to the stored answers of its cluster. Its methods may be called concurrently.
type Service struct {
	cfg     Config
	dir     *directory
	shard   *shard
	sources atomic.Pointer[sources]
	adding  atomic.Int64 // It counts the bytes of the pieces that are on their way.

	life context.Context // It ends with Run. Its cause may be the failure of the store.
	end  context.CancelCauseFunc

	mu     sync.Mutex
	links  map[place]*link
	warned time.Time      // The log was last told then that calls wait.
	group  sync.WaitGroup // It is added to only under mu, and while life lasts.
}

// New makes a service. It touches no file before an answer is needed.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, links: make(map[place]*link)}
	s.life, s.end = context.WithCancelCause(context.Background())
	s.dir = &directory{service: s}
	s.shard = &shard{service: s, wanted: make(chan struct{}, 1)}
	return s
}

// Run returns when ctx is done, or when the remembered answers in Config.Dir cannot be used. Roles must end before ctx does.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil && s.life.Err() == nil {
		select {
		case <-s.shard.wanted:
			s.shard.propose(ctx)
		case <-ctx.Done():
		case <-s.life.Done():
		}
	}
	err := context.Cause(s.life)
	s.mu.Lock()
	s.end(nil)
	s.mu.Unlock()
	s.group.Wait()
	s.dir.close()
	return err
}

// Trouble returns why the answers of a run wait for this node's disk, or "". Nothing waits for a store that has only journals.
func (s *Service) Trouble() store.Trouble {
	trouble := s.dir.trouble.Load()
	if trouble == nil || !s.cfg.OfRun {
		return ""
	}
	return *trouble
}

// spawn starts a goroutine that the end of life must end. It reports false if that has come.
func (s *Service) spawn(run func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spawnLocked(run)
}

func (s *Service) spawnLocked(run func()) bool {
	if s.life.Err() != nil {
		return false
	}
	s.group.Go(run)
	return true
}

const (
	// retryMin and retryMax are the pauses between two tries to reach a store.
	retryMin = 5 * time.Millisecond
	retryMax = 200 * time.Millisecond
)
