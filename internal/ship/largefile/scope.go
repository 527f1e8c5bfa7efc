package largefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/stream"
	"weir/topology"
)

// Scope holds the scratch files of one running role, and knows which files its programs are working on.
// Its methods may be called concurrently.
type Scope struct {
	service  *Service
	pipeline string // without the number of its pass, which differs between a run and its replay

	scratchLock chan struct{} // a cancelable mutex that guards scratch
	scratch     *ship.Scratch // nil until the role first needs it
	background  sync.WaitGroup
	// backlogShrank wakes one caller of AwaitBacklog.
	backlogShrank chan struct{}
	heldBytes     atomic.Int64 // of the outputs that HoldOutput serves

	mu         sync.Mutex
	closed     bool
	workspaces map[*Workspace]bool  // those whose outputs await their acks
	backlog    map[*Workspace]bool  // those of which no role has requested a file yet
	prefetches map[string]*prefetch // by prefetchKey
	running    map[*runningFile]bool
	routes     map[routeKey]*storeRoute
}

// NewScope returns the scope for a role of a pipeline. It does no I/O.
func (s *Service) NewScope(pipeline string) *Scope {
	return &Scope{
		service: s, pipeline: topology.FirstPass(pipeline), scratchLock: make(chan struct{}, 1), backlogShrank: make(chan struct{}, 1),
		workspaces: make(map[*Workspace]bool), backlog: make(map[*Workspace]bool), prefetches: make(map[string]*prefetch),
		running: make(map[*runningFile]bool), routes: make(map[routeKey]*storeRoute),
	}
}

type scopeContextKey struct{}

// NewContext returns a context from which ScopeOf returns s.
func (s *Scope) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, scopeContextKey{}, s)
}

// ScopeOf returns the scope of the role that ctx belongs to. It returns nil outside a node, where no references exist.
func ScopeOf(ctx context.Context) *Scope {
	s, _ := ctx.Value(scopeContextKey{}).(*Scope)
	return s
}

// SamplingContext lets a tap create references before the node that will serve them exists, as in a dry run.
func SamplingContext(ctx context.Context, node topology.NodeID) context.Context {
	return NewService(Config{Self: node}).NewScope("").NewContext(ctx)
}

// Close deletes all scratch files. The role's context must be done, and its handlers must have returned.
func (s *Scope) Close() {
	s.mu.Lock()
	s.closed = true
	workspaces := s.workspaces
	s.workspaces = nil
	s.mu.Unlock()
	for w := range workspaces {
		w.unregister()
	}
	s.service.mu.Lock()
	delete(s.service.held, s)
	s.service.mu.Unlock()
	s.background.Wait()
	if s.scratch != nil {
		s.scratch.Release()
	}
}

// goBackground runs f in a goroutine for which Close waits, unless the scope is closed.
func (s *Scope) goBackground(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.background.Go(f)
	}
}

// ServeInputs lets the nodes of the pipeline read a tap's files.
func (s *Scope) ServeInputs(inputs Inputs) {
	service := s.service
	service.mu.Lock()
	defer service.mu.Unlock()
	if known := service.inputs[s.pipeline]; !slices.ContainsFunc(known, func(other Inputs) bool { return other.Name == inputs.Name }) {
		service.inputs[s.pipeline] = append(known, inputs)
	}
}

// InputRef reads a tap's local file, copies it to checksum, and returns its reference. info must be older than the first
// read. If the file changes meanwhile, the role that opens the reference gets ErrChanged.
func (s *Scope) InputRef(ctx context.Context, content io.Reader, info fs.FileInfo, checksum io.Writer) (fileref.Ref, error) {
	digest, err := hashContent(ctx, io.TeeReader(io.LimitReader(content, info.Size()), checksum))
	if err != nil {
		return fileref.Ref{}, err
	}
	return s.service.newRef(fileref.Input, info.Size(), digest, versionOf(info)), nil
}

// ObjectRef returns the reference to one version of a tap's object.
func (s *Scope) ObjectRef(size int64, version string) fileref.Ref {
	return s.service.newRef(fileref.Object, size, formatDigest(xxh3.HashString128(version)), version)
}

// openScratch returns the role's scratch directory. It creates another one if a user has deleted the cache.
func (s *Scope) openScratch(ctx context.Context) (_ *ship.Scratch, err error) {
	if err := wait.Acquire(ctx, s.scratchLock); err != nil {
		return nil, err
	}
	defer func() { <-s.scratchLock }()
	if s.scratch != nil {
		if _, err := os.Stat(s.scratch.Dir); !errors.Is(err, fs.ErrNotExist) {
			return s.scratch, nil
		}
		s.scratch.Release()
	}
	s.scratch, err = s.service.cfg.Store.NewScratch(ctx)
	return s.scratch, err
}

// scratchError classifies a failure of the scratch disk. The record is not at fault, so it waits or goes to another node.
// Errors that already have a class keep it.
func (s *Scope) scratchError(err error) error {
	switch {
	case err == nil, stream.ExitCode(err) != 0:
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return stream.Retry(0, fmt.Errorf("the disk for the scratch files of node %s is full (%w): free some space there, or point %s to a larger disk",
			s.service.cfg.Self, err, ship.DirSetting))
	}
	return stream.Retry(0, fmt.Errorf("node %s cannot use its scratch files: %w", s.service.cfg.Self, err))
}
