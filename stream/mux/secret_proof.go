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

// Each connection was authenticated with a cluster secret. A rotation replaces that secret: nodes accept both the old
// and the new one for a while, and then retire the old one. That must disconnect the peers that have only the old
// secret, without interrupting the others. An open connection therefore survives if the peer proves that it holds a
// secret that is still accepted. The challenge names that secret by its cluster ID, an identifier derived from it:
//
//	challenger ── kindProof, cluster ID of the secret ──────> peer
//	           <─ HMAC of the connection's exported TLS key ──
//
// The exported key (RFC 8446, section 7.5) is different for each connection and for each of its ends. A proof is
// therefore useless to an attacker who relays it between two connections, or reflects it to its sender.

// proofTimeout bounds the wait for a proof. Heartbeats detect a dead peer much sooner.
const proofTimeout = 3 * time.Second

// Challenge requests a proof on each connection that was authenticated with a retired secret. It closes the connections
// whose peers fail to provide one. Challenge returns when all of them have been handled, or when ctx is done.
func (m *Mux) Challenge(ctx context.Context) {
	secrets := m.secrets.Load()
	var group sync.WaitGroup
	for _, c := range m.connsOnRetiredSecret(secrets) {
		group.Go(func() { // bounded by proofTimeout
			// If several secrets are accepted, request proof of the oldest, which comes first in secrets.keys.
			if k := &secrets.keys[0]; m.requestProof(ctx, c, k) {
				c.secretID.Store(&k.clusterID)
			} else if ctx.Err() == nil && !c.isClosed() {
				m.cfg.Log.Warn("connection closed: the peer has not proved the new secret", "peer", c.peer.ID, "addr", c.peer.Addr)
				c.close(rejectionCode(ErrOtherCluster), "the secret was changed")
			}
		})
	}
	group.Wait()
}

// Unproved returns the number of open connections that still rely on a retired secret, and that Challenge has yet
// to verify or close.
func (m *Mux) Unproved() int { return len(m.connsOnRetiredSecret(m.secrets.Load())) }

func (m *Mux) connsOnRetiredSecret(secrets *secretSet) []*peerConn {
	return slices.DeleteFunc(m.conns.allConns(), func(c *peerConn) bool { return c.isClosed() || secrets.keysFor(*c.secretID.Load()) != nil })
}

// requestProof challenges the peer, and reports whether it holds the secret from which k is derived.
//
// The challenge needs a QUIC stream, which even a busy connection can open. The stream limit includes an extra one for
// the handshake in which the nodes identify themselves, and that handshake is over.
func (m *Mux) requestProof(ctx context.Context, c *peerConn, k *derivedKeys) bool {
	// Slack returns extra time to allow while this machine is overloaded.
	ctx, cancel := context.WithTimeout(ctx, proofTimeout+m.cfg.Slack())
	defer cancel()
	s, err := c.quicConn.OpenStreamSync(ctx)
	if err != nil {
		return false
	}
	defer s.CancelRead(streamClosed)
	defer context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })() // a deadline in the past aborts blocked I/O
	_, _ = s.Write(append([]byte{byte(kindProof)}, k.clusterID[:]...))            // if the write fails, so does the read
	_ = s.Close()
	got := make([]byte, sha256.Size)
	_, err = io.ReadFull(s, got)
	// Expect the proof for the peer's end of the connection. c.outbound means that this node dialed.
	return err == nil && hmac.Equal(got, c.computeProof(k, !c.outbound))
}

// respondToChallenge sends a proof for the requested secret, if this node holds it.
func (m *Mux) respondToChallenge(s *peerStream) {
	var clusterID [clusterIDBytes]byte
	if _, err := io.ReadFull(s, clusterID[:]); err != nil {
		return
	}
	if k := m.secrets.Load().keysFor(clusterID); k != nil {
		_, _ = s.Write(s.conn.computeProof(k, s.conn.outbound)) // the peer closes the connection if no proof arrives
	}
}

// computeProof returns the proof with which the dialer or the acceptor of the connection shows that it holds the
// secret of k. It returns nil if TLS cannot export a key.
func (c *peerConn) computeProof(k *derivedKeys, forDialer bool) []byte {
	side := "acceptor"
	if forDialer {
		side = "dialler"
	}
	state := c.quicConn.ConnectionState().TLS
	exported, err := state.ExportKeyingMaterial("EXPORTER-weir-proof", []byte(side), sha256.Size)
	if err != nil {
		return nil
	}
	mac := hmac.New(sha256.New, k.proofKey)
	mac.Write(exported)
	return mac.Sum(nil)
}
