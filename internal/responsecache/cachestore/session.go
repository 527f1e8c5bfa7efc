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

// session is the store's end of a stream.
type session struct {
	out    *outbox
	keeper *keeper // It is nil while there is no store. Only the goroutine that reads uses it.
	ended  bool    // The keeper's mu guards it.
}

// Serve replies to the requests on a stream, and closes it at the end. The holds of its caller end with it.
func (s *Service) Serve(ctx context.Context, peer topology.NodeID, conn net.Conn) {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	context.AfterFunc(ctx, func() { conn.Close() })
	ses := &session{out: newOutbox()}
	group.Go(func() { // ended by cancel
		defer cancel()
		ses.out.run(ctx.Done(), conn)
	})
	group.Go(func() { // ended by cancel
		defer cancel()
		_ = s.cfg.Beat(ctx, peer) // Any end of the heartbeats ends the stream.
	})
	err := s.serve(ctx, ses, bufio.NewReader(conn), cancel)
	s.cfg.Log.Debug("stream of answers ended", "peer", peer, "err", err)
}

func (s *Service) serve(ctx context.Context, ses *session, r io.Reader, cancel func()) error {
	var head [2]byte
	_, err := io.ReadFull(r, head[:])
	if err != nil || head[0] != wireVersion {
		return errors.Join(err, errMessage)
	}
	for {
		m, err := readMessage(r)
		if err != nil {
			return err
		}
		if ses.keeper == nil {
			if storeKind(head[1]) == storeShard {
				ses.keeper, err = s.shard.keeper(ctx)
			} else {
				ses.keeper, err = s.dir.keeper(m.op)
			}
			if err != nil {
				return err
			}
			if ses.keeper == nil {
				request{m, ses}.reply(nil, false)
				continue
			}
			defer context.AfterFunc(ses.keeper.life, cancel)()
			defer ses.keeper.leave(ses)
		}
		ses.keeper.handle(request{m, ses})
	}
}
