package cachestore

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"

	"weir/topology"
)

// session is the server end of a stream from another node's cache client.
//
// A cache miss locks the key for the node that asked, until that node stores the response. Other nodes therefore do
// not repeat the same call. The session identifies the holder of these key locks.
type session struct {
	outgoing *sendQueue
	server   *storeServer // nil while there is no store; used only by the reading goroutine
	closed   bool         // protected by storeServer.mu
}

// Serve handles a peer's requests for the cached responses and output journals that this node stores. It returns when
// the stream ends, closes conn, and releases the peer's key locks.
func (s *Service) Serve(ctx context.Context, peer topology.NodeID, conn net.Conn) {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	context.AfterFunc(ctx, func() { conn.Close() })
	ses := &session{outgoing: newSendQueue()}
	group.Go(func() { // stopped by cancel
		defer cancel()
		ses.outgoing.writeLoop(ctx.Done(), conn)
	})
	group.Go(func() { // stopped by cancel
		defer cancel()
		_ = s.cfg.Beat(ctx, peer) // Beat exchanges heartbeats, and returns when they stop for any reason
	})
	err := s.serveRequests(ctx, ses, bufio.NewReader(conn), cancel)
	s.cfg.Log.Debug("stream of responses ended", "peer", peer, "err", err)
}

// serveRequests reads the stream's header, which selects the store, and then dispatches requests until a read fails.
// The store is opened only when a request needs it.
func (s *Service) serveRequests(ctx context.Context, ses *session, r io.Reader, cancel func()) error {
	var head [2]byte // wireVersion and the storeKind
	_, err := io.ReadFull(r, head[:])
	if err != nil || head[0] != wireVersion {
		return errors.Join(err, errMalformedMessage)
	}
	for {
		m, err := readMessage(r)
		if err != nil {
			return err
		}
		if m.reportsImports() { // needs no database
			if err := s.serveImports(ctx, request{message: m, session: ses}); err != nil {
				return err
			}
			continue
		}
		if m.asksForRedo() {
			if err := s.serveRedo(request{message: m, session: ses}); err != nil {
				return err
			}
			continue
		}
		// The header selects either the replicated store, which is a shard, or the one in this node's data directory.
		if ses.server == nil {
			if storeKind(head[1]) == storeShard {
				ses.server, err = s.shardStore.currentServer(ctx)
			} else {
				ses.server, err = s.dirStore.serverFor(m.op)
			}
			if err != nil {
				return err
			}
			if ses.server == nil {
				request{message: m, session: ses}.reply(nil, false) // there is no store, so reply "not found"
				continue
			}
			defer context.AfterFunc(ses.server.ctx, cancel)()
			defer ses.server.closeSession(ses)
		}
		ses.server.handle(request{message: m, session: ses})
	}
}
