package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/secretrotation"
	"weir/stream/mux"
)

const (
	// secretCheckTimeout is how long verifySecret searches for a node of its cluster: enough for two handshake attempts.
	secretCheckTimeout = 6 * time.Second
	// maxSecretCheckPeers limits the number of addresses that verifySecret dials, all of them concurrently.
	maxSecretCheckPeers = 32
)

// OldSecretError reports that the cluster has rotated its secret without this node, and no longer accepts the old one.
type OldSecretError struct{}

func (*OldSecretError) Error() string { return mux.ErrOldSecret.Error() }

// ExitCode returns EX_CONFIG from sysexits.h.
func (*OldSecretError) ExitCode() int { return 78 }

// ClusterOf returns the cluster name that is derived from secret.
func ClusterOf(secret []byte) string {
	name, _ := mux.ClusterID(secret) // HKDF fails only for a key of more than 8160 bytes
	return name
}

// Rotate starts changing the cluster's secret to the given 32 bytes, and returns before the rotation is complete. It
// may be called again at any time.
func (n *Node) Rotate(ctx context.Context, secret []byte) (api.Rotation, error) {
	return n.rotator.Start(ctx, api.Rotate{Secret: hex.EncodeToString(secret)})
}

// buildRotator creates n.rotator, which carries out secret rotations, and supplies the secrets that the node has stored
// to the QUIC transport (n.mux) and to gossip.
//
// If the node is started with a secret that its data directory has never seen, only a peer can confirm that secret (see
// verifySecret). buildRotator therefore fails if there is no peer to ask.
func (n *Node) buildRotator() (err error) {
	if n.dir.secrets.IsUnknownSecret() && len(n.secretCheckAddrs()) == 0 {
		// The error says that the data directory belongs to another cluster.
		return n.dir.wrongClusterError(n.cfg.Secret, "")
	}
	// FixedSecret forbids rotations. Log is the Raft log, whereas Slog is the logger. Slack extends timeouts while the
	// machine is overloaded.
	n.rotator, err = secretrotation.New(secretrotation.Config{
		Self: n.self.ID, Fixed: n.cfg.FixedSecret, Store: n.dir.secrets,
		Mux: n.mux, Gossip: n.gossip, Log: n.consensus, Peers: n.peers, Slack: n.slack.extraWait, Slog: n.log,
	})
	return err
}

// secretCheckAddrs returns the addresses at which other nodes of this cluster may be found: first those given with
// --join, then the voters, and then the rest of the roster.
func (n *Node) secretCheckAddrs() []string {
	s := n.consensus.State()
	addrs := slices.Clone(n.cfg.Join)
	for _, isVoter := range []bool{true, false} {
		for _, other := range s.Roster {
			if other.ID != n.self.ID && s.IsVoter(other.ID) == isVoter && !slices.Contains(addrs, other.Addr) {
				addrs = append(addrs, other.Addr)
			}
		}
	}
	return addrs[:min(len(addrs), maxSecretCheckPeers)]
}

// verifySecret handles a node that is started with a secret that its data directory has never seen. Either the
// directory belongs to another cluster, or the node was down during a secret rotation.
//
// To tell the two apart, verifySecret dials known peers with the new secret. A connection succeeds only if the peer
// accepts that secret, and if its Raft log, provided that it has one, has the same ID as the directory's. Reaching a peer
// with a log therefore proves that the directory's own cluster uses the new secret. The directory then adopts it.
// Otherwise verifySecret returns an error.
func (n *Node) verifySecret(ctx context.Context) error {
	if !n.dir.secrets.IsUnknownSecret() {
		return nil
	}
	probeCtx, stop := context.WithTimeout(ctx, secretCheckTimeout)
	defer stop()
	confirmed := make(chan struct{}, 1)
	var group sync.WaitGroup
	for _, addr := range n.secretCheckAddrs() {
		group.Go(func() { // stopped by stop or secretCheckTimeout
			for ; probeCtx.Err() == nil; _ = wait.Sleep(probeCtx, seedProbeInterval) {
				if logID, _ := n.mux.LogAt(probeCtx, addr); logID != 0 { // 0 if the dial fails or the peer has no Raft log
					wait.Notify(confirmed)
					stop()
				}
			}
		})
	}
	group.Wait()
	switch {
	case len(confirmed) > 0:
	// LockedOut returns a channel that gets a value when a peer reports that a rotation has replaced this node's secret.
	case len(n.mux.LockedOut()) > 0:
		return &OldSecretError{}
	default:
		return n.dir.wrongClusterError(n.cfg.Secret, "; if this secret comes from weir cluster rotate, start the node while another one runs")
	}
	if err := n.rotator.AdoptSecret(); err != nil {
		return &DirError{n.dir.path, err, 74} // 74 is EX_IOERR
	}
	n.log.Info("the secret was changed while this node was down, and the data directory has the new one now")
	return nil
}

// wrongClusterError returns the error for a secret that does not match the data directory, with exit code 78
// (EX_CONFIG). hint is appended to the message.
func (d *dataDir) wrongClusterError(secret []byte, hint string) error {
	return &DirError{d.path, fmt.Errorf("it belongs to cluster %s, but the secret is for cluster %s: "+
		"start with the other secret, or choose another directory%s", d.secrets.LastClusterName(), ClusterOf(secret), hint), 78}
}

// watchForRetiredSecret returns an error, which stops the node, when a peer proves that a rotation has replaced this
// node's secret. It returns nil when ctx is done.
func (n *Node) watchForRetiredSecret(ctx context.Context) error {
	if wait.For(ctx, n.mux.LockedOut()) != nil {
		return nil
	}
	return &OldSecretError{}
}

// statelessResetSecret returns the secret from which QUIC stateless reset tokens are derived, or nil without a data
// directory. It uses the random seed of the node's private key, because that survives restarts and rotations, and no
// other node has it.
func (d *dataDir) statelessResetSecret() []byte {
	if d.path == "" {
		return nil
	}
	return d.Seed
}
