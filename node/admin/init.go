package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
)

// initWait is how long Init may take: it asks the seeds, and waits for an election with one voter.
const initWait = 5 * time.Second

// Init makes a new cluster with this node as its first. If the node or one of its seeds belongs to a cluster, the error is an
// *api.Error.
func (a *Admin) Init(ctx context.Context) (api.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	var others []string
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.ID != a.cfg.Self.ID {
			others = append(others, m.Addr)
		}
	}
	id, err := a.cfg.Consensus.Init(ctx, others...)
	made := api.Cluster{Node: string(a.cfg.Self.ID), Cluster: a.cfg.Cluster, Log: fmt.Sprintf("%016x", id)}
	switch {
	case errors.Is(err, consensus.ErrInitialised):
		return made, api.Conflict.Errorf("cluster %s: %v", made.Cluster, err)
	case err != nil:
		return made, fmt.Errorf("init cluster %s: %w", made.Cluster, err)
	}
	a.cfg.Log.Info("cluster made", "cluster", made.Cluster, "log", made.Log)
	return made, nil
}
