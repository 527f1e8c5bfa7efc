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

// Rotating the cluster secret must disconnect peers that have only the old secret, without interrupting the others.
// An open connection therefore survives the retirement of its secret if the peer proves that it holds the current
// one:
//
//	challenger ── kindProof, cluster ID of the secret ──────> peer
//	           <─ HMAC of the connection's exported TLS key ──
//
// The exported key (RFC 8446, section 7.5) is different for each connection and for each of its ends. A proof is
// therefore useless to an attacker who relays it between two connections, or reflects it to its sender.

// proofTimeout bounds the wait for a proof. Heartbeats detect a dead peer much sooner.
const proofTimeout = 3 * time.Second

// Challenge requests a proof of the current secret on each connection whose own secret is no longer accepted. It
// closes the connections whose peers fail to provide one. Challenge returns when all of them have been handled, or
// when ctx is done.
func (m *Mux) Challenge(ctx context.Context) {
	secrets := m.secrets.Load()
	var group sync.WaitGroup
	for _, c := range m.retiredSecretConns(secrets) {
		group.Go(func() { // bounded by proofTimeout
			// Request proof of the oldest secret that is still accepted. Each secret is identified by its cluster ID.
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
func (m *Mux) Unproved() int { return len(m.retiredSecretConns(m.secrets.Load())) }

func (m *Mux) retiredSecretConns(secrets *secretSet) []*peerConn {
	return slices.DeleteFunc(m.conns.allConns(), func(c *peerConn) bool { return c.isClosed() || secrets.keysFor(*c.secretID.Load()) != nil })
}

// requestProof challenges the peer, and reports whether it holds the secret of k. Even a connection at its stream
// limit has a stream to spare for this: the one that was reserved for the HELLO exchange at its start.
func (m *Mux) requestProof(ctx context.Context, c *peerConn, k *derivedKeys) bool {
	// Slack is a margin that is added to timeouts.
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
	return err == nil && hmac.Equal(got, c.computeProof(k, !c.outbound)) // the peer is the dialer unless we dialed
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
