package raftnode

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// blockingFSM applies no entry until release is closed.
type blockingFSM struct {
	raft.FSM
	release chan struct{}
}

func (f blockingFSM) Apply(*raft.Log) any {
	<-f.release
	return nil
}

func TestCommittedFutureCompletesAtShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := raft.DefaultConfig()
		cfg.LocalID = "a"
		cfg.LogOutput = io.Discard
		logs := raft.NewInmemStore()
		addr, trans := raft.NewInmemTransport("")
		held := blockingFSM{release: make(chan struct{})}
		r, err := raft.NewRaft(cfg, held, logs, logs, raft.NewInmemSnapshotStore(), trans)
		if err != nil {
			t.Fatal(err)
		}
		r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: addr}}})
		<-r.LeaderCh()
		var last raft.Future
		for range 64 { // Before each entry, raft chooses at random between applying it and shutting down.
			last = r.Apply(nil, 0)
			synctest.Wait()
		}
		stopped := r.Shutdown()
		close(held.release)
		if err := stopped.Error(); err != nil {
			t.Fatal(err)
		}
		v := &Voter{stopped: make(chan struct{})}
		close(v.stopped)
		if err := v.awaitFuture(last); !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("the last entry got %v", err)
		}
	})
}
