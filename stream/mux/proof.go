package mux

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"io"
	"slices"
	"sync"
	"time"
)

// A connection outlives the secret that it was made under if the peer proves that it has the present one:
//
//	challenger ── kindProof, the name of the secret ──> peer
//	           <─ HMAC of the connection's exported key ──
//
// The exported key (RFC 8446, section 7.5) differs for each connection and each of its ends. So a proof is of no use to somebody
// who relays it between two connections, or sends it back.

// proofMax is how long a proof may take. Heartbeats give up on a peer much earlier.
const proofMax = 3 * time.Second

// Challenge asks the peer of each connection whose secret is no longer accepted to prove the present one, and closes the connection
// if it does not. It returns when all that is done, or ctx is.
func (m *Mux) Challenge(ctx context.Context) {
	t := m.trust.Load()
	var group sync.WaitGroup
	for _, c := range m.unproved(t) {
		group.Go(func() { // ended by proofMax
			if k := &t.keys[0]; m.proves(ctx, c, k) {
				c.secret.Store(&k.cluster)
			} else if ctx.Err() == nil && !c.gone() {
				m.cfg.Log.Warn("connection closed: the peer has not proved the new secret", "peer", c.peer.ID, "addr", c.peer.Addr)
				c.close(refusal(ErrOtherCluster), "the secret was changed")
			}
		})
	}
	group.Wait()
}

// Unproved counts the connections that Challenge has still to keep or close.
func (m *Mux) Unproved() int { return len(m.unproved(m.trust.Load())) }

func (m *Mux) unproved(t *trust) []*conn {
	return slices.DeleteFunc(m.table.every(), func(c *conn) bool { return c.gone() || t.named(*c.secret.Load()) != nil })
}

// proves reports whether the peer has the secret of k. A connection that is full of links still has the stream of its HELLO to spare.
func (m *Mux) proves(ctx context.Context, c *conn, k *keys) bool {
	ctx, cancel := context.WithTimeout(ctx, proofMax+m.cfg.Slack())
	defer cancel()
	s, err := c.q.OpenStreamSync(ctx)
	if err != nil {
		return false
	}
	defer s.CancelRead(streamClosed)
	defer context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })()
	_, _ = s.Write(append([]byte{byte(kindProof)}, k.cluster[:]...)) // if it fails, so does the read
	_ = s.Close()
	got := make([]byte, sha256.Size)
	_, err = io.ReadFull(s, got)
	return err == nil && hmac.Equal(got, c.proof(k, !c.ours))
}

// prove answers a challenge, if this node has the secret.
func (m *Mux) prove(s *stream) {
	var name [clusterBytes]byte
	if _, err := io.ReadFull(s, name[:]); err != nil {
		return
	}
	if k := m.trust.Load().named(name); k != nil {
		_, _ = s.Write(s.c.proof(k, s.c.ours)) // the peer closes the connection if it gets none
	}
}

// proof is what the dialler or the acceptor of the connection shows for the secret of k; nil if TLS exports no key.
func (c *conn) proof(k *keys, ofDialler bool) []byte {
	end := "acceptor"
	if ofDialler {
		end = "dialler"
	}
	state := c.q.ConnectionState().TLS
	exported, err := state.ExportKeyingMaterial("EXPORTER-weir-proof", []byte(end), sha256.Size)
	if err != nil {
		return nil
	}
	mac := hmac.New(sha256.New, k.proof)
	mac.Write(exported)
	return mac.Sum(nil)
}
