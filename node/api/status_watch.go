package api

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// watcherTimeout is how long after its last poll a client counts as watching. A watcher polls once a second, and a poll
	// takes up to two.
	watcherTimeout = 3 * time.Second
	// finalStatusLinger is how long a stopping node serves the outcome of its run, which is enough for a watcher's next poll.
	finalStatusLinger = 2 * time.Second
)

// statusParams holds the parameters of GET /v1/status.
type statusParams struct {
	Watch bool `query:"watch" doc:"the client polls once a second, so the node stays for 2 s after its run has ended, or it was drained"`
}

// statusServer serves GET /v1/status. The nodes of a run exit as soon as it ends, so a client that polls would never see it
// finish or fail. A node that has such watchers therefore serves its final status for a moment. It is safe for concurrent use.
type statusServer struct {
	source    Source
	nodeCtx   context.Context        // done when the node stops
	final     func() (Status, error) // the status at that moment
	watchedMS atomic.Int64           // when a watcher last polled, in Unix milliseconds
}

func newStatusServer(nodeCtx context.Context, source Source) *statusServer {
	final := sync.OnceValues(func() (Status, error) { return source.Status(context.WithoutCancel(nodeCtx)) })
	return &statusServer{source: source, nodeCtx: nodeCtx, final: final}
}

func (s *statusServer) serve(ctx context.Context, in *statusParams) (*Answer[Status], error) {
	if in.Watch {
		s.watchedMS.Store(time.Now().UnixMilli())
	}
	st, err := s.source.Status(ctx)
	if in.Watch && s.nodeCtx.Err() != nil {
		st, err = s.final()
	}
	return Reply(st, err)
}

// lingerForWatchers delays the shutdown of the API if the node has watchers, and all its pipelines have ended or it
// was drained.
func (s *statusServer) lingerForWatchers() {
	if time.Since(time.UnixMilli(s.watchedMS.Load())) > watcherTimeout {
		return
	}
	if st, _ := s.final(); st.HasEnded() || st.isFromDrainingNode() {
		time.Sleep(finalStatusLinger)
	}
}

func (st Status) isFromDrainingNode() bool {
	return slices.ContainsFunc(st.Nodes, func(n Node) bool { return n.ID == st.Node && n.State == "draining" })
}

// HasEnded reports whether there are pipelines, and all of them have finished or failed.
func (st Status) HasEnded() bool {
	return len(st.Pipelines) > 0 && !slices.ContainsFunc(st.Pipelines, func(p Pipeline) bool { return p.State != "finished" && p.State != "failed" })
}
