// Package secretrotation changes the shared secret of a running cluster without interrupting it.
//
// A rotation passes through three phases, which are recorded in the Raft log:
//
//  1. In the phase "spread", the new secret is distributed, and nodes accept both. It ends when all have stored the new one.
//  2. In the phase "drop", nodes delete the old secret. It ends when no connection relies on that secret.
//  3. The phase "done" lasts until the next rotation.
//
// The log never holds a secret. It holds the phase, and refers to each secret by its name, a public identifier that is
// derived from the secret and also serves as the cluster ID. The log also lists fingerprints of the dropped ("retired")
// secrets, by which a node that still dials with one can find out that its secret is out of date.
//
// The new secret itself travels by RPCs between nodes, called peer calls: from the node that received the user's request
// to the leader, and from the leader to every live node. Each node that has the new secret keeps sending ("offering") it
// to the leader, so any leader can finish a rotation.
//
// Rotator.Run is the only goroutine, apart from those of the calls that it waits for.
package secretrotation

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/internal/peers"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// retryInterval is how often a node retries while a rotation is in progress, or after it failed to store a secret.
	retryInterval = 250 * time.Millisecond
	// responseTimeout is how long a node may take to store a secret and respond.
	responseTimeout = time.Second
	// confirmCall is the name of the peer call that queries a node's progress, and may also deliver the new secret.
	confirmCall = "rotation/confirm"
)

// Config holds the parts of a node that a Rotator uses.
type Config struct {
	Self   topology.NodeID
	Fixed  bool     // the secret cannot be rotated, because the command that started the node manages it
	Store  *Store   // the node's secrets, oldest first
	Mux    *mux.Mux // the QUIC transport
	Gossip *gossip.Gossip
	Log    *consensus.Consensus // the Raft log
	Peers  *peers.Peers
	Slack  func() time.Duration // extra time to wait for peers while the machine is overloaded
	Slog   *slog.Logger         // the logger
}

// Rotator keeps a node's secrets in line with the rotation state in the Raft log, and drives the rotation while the
// node is the leader. It is safe for concurrent use.
type Rotator struct {
	cfg Config

	mu                  wait.Mutex // also guards cfg.Store
	retiredFingerprints []string   // fingerprints of the secrets that rotations have dropped, as last passed to the mux
	storeError          string     // why the last change of secrets could not be stored; "" after a success
}

// New returns the Rotator for a node, and installs the Store's secrets in the node's mux and gossip.
func New(cfg Config) (*Rotator, error) {
	r := &Rotator{cfg: cfg, mu: wait.NewMutex(), retiredFingerprints: cfg.Log.State().Rotation.Retired}
	// Given is the secret that the node was started with.
	if secrets := cfg.Store.Secrets; len(secrets) == 1 && bytes.Equal(secrets[0], cfg.Store.cfg.Given) && r.retiredFingerprints == nil {
		return r, nil // the mux and gossip were created with this very secret
	}
	return r, r.installSecrets()
}

// AdoptSecret saves the secret that the node was started with, if its data directory has never had that secret. Either
// the user has given a wrong secret, or the cluster was rotated to it while this node was down. Call AdoptSecret only
// after a peer has accepted the secret, which proves that it is the right one.
func (r *Rotator) AdoptSecret() error {
	defer r.mu.Acquire()()
	return r.cfg.Store.save(r.cfg.Store.Secrets)
}

// PeerHandlers returns the handlers for this package's peer calls, by name.
func (r *Rotator) PeerHandlers() map[string]peers.Answer {
	// peers.Once makes a handler that sends a single response.
	return map[string]peers.Answer{confirmCall: peers.Once(r.handleConfirm)}
}

// Run applies changes of the rotation state until ctx is done, and advances a rotation while this node is the leader.
func (r *Rotator) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := r.cfg.Log.Changed()
		var retry <-chan time.Time
		if rot := r.cfg.Log.State().Rotation; rot.Step > 0 { // Step counts phases, and is 0 before the first rotation
			_, err := r.reconcileSecrets(nil)
			// Make peers that connected with a dropped secret prove that they have the current one, or disconnect them.
			r.cfg.Mux.Challenge(ctx)
			r.advancePhase(ctx, rot)
			if rot.UnderWay() || err != nil {
				retry = time.After(retryInterval)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// advancePhase does this node's part in reaching the next phase. The leader distributes the new secret, and proposes
// the next phase once no node is holding it up. Any other node that has the new secret offers it to the leader.
func (r *Rotator) advancePhase(ctx context.Context, rot state.Rotation) {
	switch s := r.cfg.Log.State(); {
	case !rot.UnderWay():
	case r.cfg.Log.IsLeader():
		// Query the progress of all live nodes, and deliver the new secret to them in the same call. blockers then lists the
		// nodes that are not ready for the next phase.
		if poll := r.pollLiveNodes(ctx, s, r.pendingSecret(rot)); len(poll.blockers(s, rot)) == 0 {
			if err := r.cfg.Log.Propose(ctx, state.Rotate(rot.Advance())); err != nil {
				r.cfg.Slog.Info("the rotation has not advanced, trying again", "err", err)
			}
		}
	case r.pendingSecret(rot) != nil:
		r.callNodes(ctx, []topology.NodeID{s.Leader}, r.pendingSecret(rot))
	}
}

// pendingSecret returns the new secret during the spread phase. It returns nil in other phases, or if this node does
// not have that secret.
func (r *Rotator) pendingSecret(rot state.Rotation) []byte {
	defer r.mu.Acquire()()
	// rot.To is the name of the new secret.
	if secret := r.cfg.Store.newestSecret(); rot.Phase == state.PhaseSpread && secretName(secret) == rot.To {
		return secret
	}
	return nil
}

// reconcileSecrets brings the node's secrets in line with the Raft log. It drops the old secret if the log has
// dropped it, and accepts the offered secret, which may be nil, if that is the one being spread. It returns the
// resulting secrets.
//
// The new secret is never dropped merely because the log does not mention it. After a restart, this node may have the
// secret on disk, but not yet have caught up with the log entry that started the rotation.
func (r *Rotator) reconcileSecrets(offered []byte) (_ [][]byte, err error) {
	defer r.mu.Acquire()()
	rot, store := r.cfg.Log.State().Rotation, r.cfg.Store
	secrets := store.Secrets
	// InUse returns the name of the old secret during the spread phase, and that of the new one afterwards. Once it names the
	// new one, drop the old one.
	if len(secrets) > 1 && secretName(store.newestSecret()) == rot.InUse() {
		secrets = secrets[1:]
	}
	if offered != nil && rot.Phase == state.PhaseSpread && secretName(offered) == rot.To && !bytes.Equal(offered, store.newestSecret()) {
		secrets = [][]byte{secrets[0], offered}
	}
	switch {
	case !slices.EqualFunc(secrets, store.Secrets, bytes.Equal):
		if err := store.save(secrets); err != nil {
			if r.storeError != err.Error() {
				r.storeError = err.Error()
				r.cfg.Slog.Error("the rotation waits for this node, trying again", "err", err)
			}
			return store.Secrets, err
		}
		r.storeError = ""
		r.cfg.Slog.Info("secrets changed", "phase", rot.Phase, "from", rot.From, "to", rot.To)
	case slices.Equal(r.retiredFingerprints, rot.Retired):
		return secrets, nil
	}
	r.retiredFingerprints = rot.Retired
	return secrets, r.installSecrets()
}

// installSecrets passes the current secrets to the mux and to gossip.
func (r *Rotator) installSecrets() error {
	if err := r.cfg.Mux.SetSecrets(r.cfg.Store.Secrets, r.retiredFingerprints); err != nil {
		return err
	}
	return r.cfg.Gossip.SetSecrets(r.cfg.Store.Secrets)
}
