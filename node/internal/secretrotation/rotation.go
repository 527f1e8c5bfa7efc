// Package secretrotation changes the secret of a running cluster.
//
//	Begin ──> log: spread ──all have stored the new secret──> log: drop ──no connection rests on the old one──> log: done
//
// The log has the phase and the names of the secrets. The new secret itself goes from the node that was asked to the leader, and from
// the leader to each living node. Every node that has it offers it to the leader, so any leader can finish a rotation.
//
// Run is the only goroutine, besides those of the calls that it waits for.
package secretrotation

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/node/peers"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// lookEvery is how often a node goes on with a rotation that waits.
	lookEvery = 250 * time.Millisecond
	// answerWait is how long a node may take to store a secret and to answer.
	answerWait = time.Second
	// callConfirm asks a node how far it is, and may bring it the new secret.
	callConfirm = "rotation/confirm"
)

// Config is what a Rotator uses of its node.
type Config struct {
	Self   topology.NodeID
	Fixed  bool // the node belongs to a command that keeps the secret itself
	Store  *Store
	Mux    *mux.Mux
	Gossip *gossip.Gossip
	Log    *consensus.Consensus
	Peers  *peers.Peers
	Slack  func() time.Duration // how much longer than usual to wait for peers
	Slog   *slog.Logger
}

// Rotator keeps the secrets of a node as the log wants them. Its methods may be called concurrently.
type Rotator struct {
	cfg Config

	mu      sync.Mutex // also guards cfg.Store
	retired []string   // as the mux has them
	trouble string     // why the last change of the secrets was not stored; "" = it was
}

// New makes the Rotator of a node, and gives the secrets of the Store to its mux and gossip.
func New(cfg Config) (*Rotator, error) {
	r := &Rotator{cfg: cfg, retired: cfg.Log.State().Rotation.Retired}
	if secrets := cfg.Store.Secrets; len(secrets) == 1 && bytes.Equal(secrets[0], cfg.Store.cfg.Given) && r.retired == nil {
		return r, nil // they were made with it
	}
	return r, r.use()
}

// AdoptSecret makes a foreign secret that of the data dir.
func (r *Rotator) AdoptSecret() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cfg.Store.keep(r.cfg.Store.Secrets)
}

// PeerHandlers are the calls of peers.
func (r *Rotator) PeerHandlers() map[string]peers.Answer {
	return map[string]peers.Answer{callConfirm: peers.Once(r.confirm)}
}

// Run follows the log until ctx is done, and leads a rotation while this node leads.
func (r *Rotator) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := r.cfg.Log.Changed()
		var again <-chan time.Time
		if now := r.cfg.Log.State().Rotation; now.Step > 0 {
			_, err := r.follow(nil)
			r.cfg.Mux.Challenge(ctx)
			r.push(ctx, now)
			if now.UnderWay() || err != nil {
				again = time.After(lookEvery)
			}
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// push does this node's part for the next phase.
func (r *Rotator) push(ctx context.Context, now state.Rotation) {
	switch s := r.cfg.Log.State(); {
	case !now.UnderWay():
	case r.cfg.Log.IsLeader():
		if v := r.survey(ctx, s, r.secretOf(now)); len(v.waiting(s, now)) == 0 {
			if err := r.cfg.Log.Propose(ctx, state.Rotate(now.Advance())); err != nil {
				r.cfg.Slog.Info("the rotation has not advanced, trying again", "err", err)
			}
		}
	case r.secretOf(now) != nil:
		r.ask(ctx, []topology.NodeID{s.Leader}, r.secretOf(now))
	}
}

// secretOf returns the secret that a rotation spreads, or nil if it spreads none or this node lacks it.
func (r *Rotator) secretOf(now state.Rotation) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if secret := r.cfg.Store.newest(); now.Phase == state.PhaseSpread && nameOf(secret) == now.To {
		return secret
	}
	return nil
}

// follow drops the old secret if the log has, and takes an offered one if the log spreads it. It returns the node's secrets.
//
// After a restart the State may be older than the secrets. So the new secret is never dropped because the State does not name it.
func (r *Rotator) follow(offered []byte) (_ [][]byte, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, store := r.cfg.Log.State().Rotation, r.cfg.Store
	secrets := store.Secrets
	if len(secrets) > 1 && nameOf(store.newest()) == now.InUse() {
		secrets = secrets[1:]
	}
	if offered != nil && now.Phase == state.PhaseSpread && nameOf(offered) == now.To && !bytes.Equal(offered, store.newest()) {
		secrets = [][]byte{secrets[0], offered}
	}
	switch {
	case !slices.EqualFunc(secrets, store.Secrets, bytes.Equal):
		if err := store.keep(secrets); err != nil {
			if r.trouble != err.Error() {
				r.trouble = err.Error()
				r.cfg.Slog.Error("the rotation waits for this node, trying again", "err", err)
			}
			return store.Secrets, err
		}
		r.trouble = ""
		r.cfg.Slog.Info("secrets changed", "phase", now.Phase, "from", now.From, "to", now.To)
	case slices.Equal(r.retired, now.Retired):
		return secrets, nil
	}
	r.retired = now.Retired
	return secrets, r.use()
}

// use gives the secrets to the mux and to gossip.
func (r *Rotator) use() error {
	if err := r.cfg.Mux.SetSecrets(r.cfg.Store.Secrets, r.retired); err != nil {
		return err
	}
	return r.cfg.Gossip.SetSecrets(r.cfg.Store.Secrets)
}
