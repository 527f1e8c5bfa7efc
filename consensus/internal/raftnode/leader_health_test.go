package raftnode

import (
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
)

// A new leader knows its own slow disk from its time as a follower, but has not yet sent anybody an entry.
func TestLeaderStaysBesideUnmeasuredFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := startScriptedLeader(t, agreeablePeers)
		s := &state.State{Servers: []state.Server{"n1/a", lead.ID(), "n3/a"}}
		for range latencySamples {
			lead.writeLatency.startWrite()
			time.Sleep(time.Second) // virtual time
			lead.writeLatency.finishWrite()
		}
		if next, _ := lead.MeasureDisks(s).ChooseSuccessor(); next == "" {
			t.Error("the leader stays although its followers were measured as quick")
		}
		lead.transport.mu.Lock()
		clear(lead.transport.followerMeters)
		lead.transport.mu.Unlock()
		if next, reason := lead.MeasureDisks(s).ChooseSuccessor(); next != "" {
			t.Errorf("the leader steps down for %s, which was never measured: %s", next, reason)
		}
	})
}
