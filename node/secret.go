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
	// vouchWait is how long a node whose data dir has never had its secret looks for a node of its cluster: a handshake, and one more.
	vouchWait = 6 * time.Second
	// vouchersMax is how many addresses it asks, all at once.
	vouchersMax = 32
)

// OldSecretError says that the cluster has changed its secret without this node.
type OldSecretError struct{}

func (*OldSecretError) Error() string { return mux.ErrOldSecret.Error() }

// ExitCode is EX_CONFIG of sysexits.h.
func (*OldSecretError) ExitCode() int { return 78 }

// ClusterOf returns the name that a cluster has under a secret.
func ClusterOf(secret []byte) string {
	name, _ := mux.ClusterID(secret) // HKDF fails only for a key of more than 8160 bytes
	return name
}

// Rotate has the cluster change to a secret of 32 bytes, and returns before that is done. It may be called again at any time.
func (n *Node) Rotate(ctx context.Context, secret []byte) (api.Rotation, error) {
	return n.rotator.Start(ctx, api.Rotate{Secret: hex.EncodeToString(secret)})
}

// wireRotator gives the mux and gossip the secrets that the node has kept.
func (n *Node) wireRotator() (err error) {
	if n.dir.secrets.IsUnknownSecret() && len(n.vouchers()) == 0 {
		return n.dir.otherCluster(n.cfg.Secret, "")
	}
	n.rotator, err = secretrotation.New(secretrotation.Config{
		Self: n.self.ID, Fixed: n.cfg.FixedSecret, Store: n.dir.secrets,
		Mux: n.mux, Gossip: n.gossip, Log: n.consensus, Peers: n.peers, Slack: n.slack.extra, Slog: n.log,
	})
	return err
}

// vouchers returns the addresses at which other nodes of this node's cluster may be: the seeds, the voters, and then the others.
func (n *Node) vouchers() []string {
	s := n.consensus.State()
	addrs := slices.Clone(n.cfg.Join)
	for _, votes := range []bool{true, false} {
		for _, other := range s.Roster {
			if other.ID != n.self.ID && s.Votes(other.ID) == votes && !slices.Contains(addrs, other.Addr) {
				addrs = append(addrs, other.Addr)
			}
		}
	}
	return addrs[:min(len(addrs), vouchersMax)]
}

// checkSecret refuses a secret that the data dir has never had, unless the node has missed a rotation. It has if a node with the same
// log answers under that secret: the mux refuses one with another log.
func (n *Node) checkSecret(ctx context.Context) error {
	if !n.dir.secrets.IsUnknownSecret() {
		return nil
	}
	asking, stop := context.WithTimeout(ctx, vouchWait)
	defer stop()
	vouched := make(chan struct{}, 1)
	var group sync.WaitGroup
	for _, addr := range n.vouchers() {
		group.Go(func() { // ended by stop or vouchWait
			for ; asking.Err() == nil; _ = wait.Sleep(asking, seedsEvery) {
				if id, _ := n.mux.LogAt(asking, addr); id != 0 {
					wait.Notify(vouched)
					stop()
				}
			}
		})
	}
	group.Wait()
	switch {
	case len(vouched) > 0:
	case len(n.mux.LockedOut()) > 0:
		return &OldSecretError{}
	default:
		return n.dir.otherCluster(n.cfg.Secret, "; if this secret comes from weir cluster rotate, start the node while another one runs")
	}
	if err := n.rotator.AdoptSecret(); err != nil {
		return &DirError{n.dir.path, err, 74}
	}
	n.log.Info("the secret was changed while this node was down, and the data dir has the new one now")
	return nil
}

// otherCluster says that a secret is not that of the data dir.
func (d *dataDir) otherCluster(secret []byte, more string) error {
	return &DirError{d.path, fmt.Errorf("it belongs to cluster %s, and the secret is that of cluster %s: "+
		"start with the other secret, or choose another directory%s", d.secrets.LastClusterName(), ClusterOf(secret), more), 78}
}

// awaitLockOut ends the node when a peer proves that the cluster has dropped its secret.
func (n *Node) awaitLockOut(ctx context.Context) error {
	if wait.For(ctx, n.mux.LockedOut()) != nil {
		return nil
	}
	return &OldSecretError{}
}

// resetSecret returns what stateless resets follow from. The key in a data dir outlasts restarts and rotations, and no other node has it.
func (d *dataDir) resetSecret() []byte {
	if d.path == "" {
		return nil
	}
	return d.Seed
}
