// Package cachestore stores the results of expensive calls, so that they are not paid for twice. It implements the two
// interfaces of package responsecache: Memory, the response cache of a role with `remember`, and Journal, the output
// journal of a slow role. DESIGN.md describes where the data is stored, and in which format.
//
// A store is a key-value database, in a local directory or in a replicated shard. One node has each store open, and all
// nodes send it their requests. On that node, Service.Serve accepts each client's stream, and keeps a session for it:
//
//	role ──> Memory, Journal ──> storeClient ══ one stream ══> session ──> storeServer ──> store
//
// A role reaches a store on its own node in the same way. Service.Run waits for the service's goroutines: one for each
// storeServer, three for each storeClient, and one for each group of outputs that is on its way to a journal.
// Service.Serve has two more of its own.
package cachestore

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/topology"
)

// Config holds what a Service needs from its node.
type Config struct {
	Self topology.NodeID
	// Dir is the directory of the store that this node may open. If it is empty, there is none.
	Dir string
	// OfRun is set if Dir is the data directory of a single run, such as one of weir run. Dir then holds that run's response
	// cache as well as its output journals, and several nodes on a machine may share it: whichever locks it serves the
	// others. Otherwise Dir holds only output journals.
	OfRun      bool
	NoSync     bool                 // skips fsync
	ClusterLog shardhost.ClusterLog // the cluster's Raft log and its state; despite the name, not a read history
	Stores     *shardhost.Host      // hosts the replicated shards of this node
	// Dial opens a stream to Service.Serve on a node, which may be this one.
	Dial func(context.Context, topology.NodeID) (net.Conn, error)
	// Beat monitors a node by exchanging heartbeats with it. It blocks while the node responds. When the node has died, it
	// closes the streams to that node.
	Beat func(context.Context, topology.NodeID) error
	Log  *slog.Logger
}

// Service gives a node access to the response caches and output journals of its cluster. It is both the client for the
// node's roles and the server for any store that the node owns. Its methods are safe for concurrent use.
type Service struct {
	cfg        Config
	dirStore   *directoryStore
	shardStore *shardStore
	// sourceReaders caches which node reads each tap partition. For a long-running pipeline, that node also stores the
	// output journal for the partition's records.
	sourceReaders     atomic.Pointer[sourceIndex]
	pendingChunkBytes atomic.Int64 // size of the journal chunks in flight

	ctx    context.Context // done when Run returns; its cause may be a failure of the store
	cancel context.CancelCauseFunc

	mu           sync.Mutex // protects the fields below
	clients      map[storeLocation]*storeClient
	waitWarnedAt time.Time      // when we last logged that roles are waiting for an unreachable response cache
	group        sync.WaitGroup // added to only under mu, and only until ctx is done
}

// New returns a Service. It does not touch any file until a store is needed.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, clients: make(map[storeLocation]*storeClient)}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.dirStore = &directoryStore{service: s, mu: wait.NewMutex()}
	s.shardStore = &shardStore{service: s, creationNeeded: make(chan struct{}, 1)}
	return s
}

// Run blocks until ctx is done, or until the response cache in Config.Dir turns out to be unusable. Roles must stop
// before ctx is done.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil && s.ctx.Err() == nil {
		select {
		case <-s.shardStore.creationNeeded: // a role needs the shard of the response cache, which does not exist yet
			s.shardStore.proposeCreation(ctx)
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
	err := context.Cause(s.ctx)
	s.mu.Lock()
	s.cancel(nil)
	s.mu.Unlock()
	s.group.Wait()
	s.dirStore.close()
	return err
}

// Trouble returns the disk problem on this node that is blocking a run's response cache, or "". It is always "" for a
// store that holds only output journals, because roles continue without a journal that cannot be written.
func (s *Service) Trouble() store.DiskStatus {
	problem := s.dirStore.diskProblem.Load()
	if problem == nil || !s.cfg.OfRun {
		return ""
	}
	return *problem
}

// spawn starts a goroutine, which must exit when s.ctx is done. It returns false if the service has already stopped.
func (s *Service) spawn(run func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spawnLocked(run)
}

func (s *Service) spawnLocked(run func()) bool {
	if s.ctx.Err() != nil {
		return false
	}
	s.group.Go(run)
	return true
}

const (
	// minRetryDelay and maxRetryDelay bound the backoff between attempts to reach a store.
	minRetryDelay = 5 * time.Millisecond
	maxRetryDelay = 200 * time.Millisecond
)
