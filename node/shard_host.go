package node

import (
	"context"

	"weir/internal/state/shardhost"
	"weir/stream/mux"
)

// newShardHost creates the component that stores this node's replicas of keyed state. The state of a stateful role is
// divided into shards, and a node hosts a shard either as its owner or as its backup.
func (n *Node) newShardHost() *shardhost.Host {
	cfg := shardhost.Config{
		// AskFlow polls the nodes for how far their taps have read. A windowed aggregate needs that when a tap's partition
		// delivers nothing, to tell whether it has no new records or whether they are delayed on their way.
		Self: n.self, NoSync: n.dir.noSync, ClusterLog: n.consensus, Hooks: n.cfg.Hooks.streamHooks(), Log: n.log, AskFlow: n.queryTapProgress,
		Dial: n.dialer(mux.KindReplica),
	}
	if n.cfg.DataDir != "" {
		cfg.Dir = n.dir.filePath("state")
	}
	if n.cfg.Hooks != nil {
		cfg.Fault = n.cfg.Hooks.StateDisk // lets the simulator inject disk errors
	}
	return shardhost.New(cfg)
}

// startShardHost runs the shard host until stop is called. The host keeps running after ctx is done, because a shard's
// store must not close under a role that is still stopping.
//
// A shard's owner needs its backup in order to commit its last output. stop therefore first waits, for a limited time,
// until no other node uses this one as a backup. It does not wait if ctx is done.
func (n *Node) startShardHost(ctx context.Context) (stop func() error) {
	hostCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error)
	go func() { result <- n.shards.Run(hostCtx) }() // stopped by stop
	return func() error {
		n.shards.Linger(ctx) // waits until no owner uses this node as its backup
		cancel()
		return wrapComponentError("state", <-result) // prefixes an error with "state", and turns a cancellation into nil
	}
}
