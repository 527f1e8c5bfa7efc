package node

import (
	"context"
	"net"

	"weir/internal/state/shardhost"
	"weir/stream/mux"
	"weir/topology"
)

// newStores makes what keeps this node's replicas of keyed state.
func (n *Node) newStores() *shardhost.Host {
	cfg := shardhost.Config{
		Self: n.self, NoSync: n.dir.noSync, Ledger: n.consensus, Hooks: n.cfg.Hooks.ofStream(), Log: n.log, AskFlow: n.askFlow,
		Dial: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return n.mux.Open(ctx, id, n.addrOf(id), mux.KindReplica)
		},
	}
	if n.cfg.DataDir != "" {
		cfg.Dir = n.dir.file("state")
	}
	if n.cfg.Hooks != nil {
		cfg.Fault = n.cfg.Hooks.StateDisk
	}
	return shardhost.New(cfg)
}

// runStores runs the replicas until stop is called. They outlast ctx, since no store may close under a role that is still ending.
// Unless ctx is done, stop first lets other nodes finish with their backups here.
func (n *Node) runStores(ctx context.Context) (stop func() error) {
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error)
	go func() { result <- n.stores.Run(running) }() // ended by stop
	return func() error {
		n.stores.Linger(ctx)
		cancel()
		return ended("state", <-result)
	}
}
