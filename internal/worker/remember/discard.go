package remember

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/responsecache"
	"weir/internal/worker/line"
	"weir/stream"
)

const (
	// maxTrackedResponses limits the keys that are listed for one process, which then take 16 MiB.
	maxTrackedResponses = 1 << 20
	// maxConcurrentDeletes is large, because concurrent deletions share one commit.
	maxConcurrentDeletes = 1024
	// deleteTimeout is how long the deletion of one response may take. It allows for the store to move to another node.
	deleteTimeout = 10 * time.Second
)

// storedResponses lists the cache keys of the lines that one process in mode line has responded to, so that its responses
// can be deleted if it fails the audit. It implements line.StoredResponses.
type storedResponses struct {
	handler *Handler
	cache   responsecache.Deleter
	keys    []responsecache.Key
}

// trackResponses returns the list for a new process, which runs the newest version of the role's files.
func (h *Handler) trackResponses() line.StoredResponses {
	if h.versions == nil {
		return nil
	}
	if v := h.versions.Newest(); v != nil {
		if cache, ok := v.Cache.(responsecache.Deleter); ok {
			return &storedResponses{handler: h, cache: cache}
		}
	}
	return nil
}

// Add lists the response to r.
func (s *storedResponses) Add(ctx context.Context, r *stream.Record) {
	if len(s.keys) < maxTrackedResponses {
		s.keys = append(s.keys, s.handler.requestKey(ctx, &lineRequest{record: *r}))
	}
}

// Discard deletes the listed responses, even if ctx is done.
func (s *storedResponses) Discard(ctx context.Context) error {
	if len(s.keys) == maxTrackedResponses {
		return errors.New("there are too many")
	}
	s.handler.storing.Lock()
	defer s.handler.storing.Unlock()
	group, ctx := errgroup.WithContext(context.WithoutCancel(ctx))
	group.SetLimit(maxConcurrentDeletes)
	for _, key := range s.keys {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
			defer cancel()
			return s.cache.Delete(ctx, key)
		})
	}
	return group.Wait()
}
