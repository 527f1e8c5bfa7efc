package taps

import (
	"testing"

	"weir/consensus/state"
	"weir/stream"
	"weir/topology"
)

func TestDecidePartition(t *testing.T) {
	type facts []func(*partitionFacts)
	claimed := func(holder topology.NodeID, boot uint64) func(*partitionFacts) {
		return func(s *partitionFacts) {
			s.claimInLog = true
			s.claim = state.Claim{Holder: holder, Boot: boot, Number: 7}
		}
	}
	reading := func(claim uint64) func(*partitionFacts) {
		return func(s *partitionFacts) { s.partition.run = &partitionRun{claim: state.Claim{Number: claim}} }
	}
	seenDone := func(claim uint64) func(*partitionFacts) {
		return func(s *partitionFacts) { s.partition.firstDoneClaim = claim }
	}
	var (
		ours         = claimed("a", 2)
		earlierStart = claimed("a", 1)
		laterStart   = claimed("a", 3)
		otherNode    = claimed("b", 1)
		goneNode     = claimed("c", 1)

		shared  = func(s *partitionFacts) { s.caps.Shared = true }
		once    = func(s *partitionFacts) { s.caps.ReadsOnce = true }
		rereads = func(s *partitionFacts) { s.caps.Rereads = struct{ stream.RereadTap }{} }
		whole   = func(s *partitionFacts) { s.isStatefulRole = true }
		watched = func(s *partitionFacts) { s.input.Watched = true }
		glob    = func(s *partitionFacts) { s.input.Several = true }

		done       = func(s *partitionFacts) { s.claim.Done = true }
		ledger     = func(s *partitionFacts) { s.claim.ReadHistory = []byte{1} }
		savedState = func(s *partitionFacts) { s.state.Roster[0].Boot = 1 }
		rolledBack = func(s *partitionFacts) { s.state.Began = 8 }
		noted      = func(s *partitionFacts) { s.partition.done = true }
		looked     = func(s *partitionFacts) { s.partition.checkedForInput = true }
		lost       = func(s *partitionFacts) { s.partition.lostClaim = 7 }
		forgotten  = func(s *partitionFacts) { s.partition.genRolledBack = true }
		alone      = func(s *partitionFacts) { s.leaderless = true }
		stopped    = func(s *partitionFacts) { s.stopped = true }
	)
	for _, c := range []struct {
		name  string
		facts facts
		want  partitionAction
	}{
		{"a new partition", nil, doClaim},
		{"a new shared partition", facts{shared}, doAnnounce},
		{"a tap without claims", facts{once}, doRead},
		{"our claim", facts{ours}, doRead},
		{"assigned to us", facts{ours, shared}, doRead},
		{"assigned to another node", facts{otherNode, shared}, doNothing},
		{"the node leaves", facts{ours, stopped}, doNothing},

		{"read under the newest claim", facts{ours, reading(7)}, doNothing},
		{"read under an older claim", facts{otherNode, reading(6)}, doStop},
		{"read without a claim", facts{otherNode, once, reading(0)}, doNothing},

		{"done", facts{otherNode, done}, doMarkDone},
		{"done and noted", facts{ours, done, noted}, doNothing},
		{"done in a whole role", facts{ours, done, whole}, doRead},
		{"done, but may have grown", facts{ours, done, rereads, ledger}, doCheckForInput},
		{"done, and has not grown", facts{ours, done, rereads, ledger, looked}, doMarkDone},
		{"done and watched", facts{ours, done, rereads, ledger, looked, watched}, doCheckForInput},
		{"done in a saved state", facts{earlierStart, done, rereads, savedState}, doNothing},
		{"done without a ledger", facts{earlierStart, done, rereads}, doRefreshPosition},
		{"done, and not yet refreshed", facts{earlierStart, done, rereads, seenDone(7)}, doRefreshPosition},
		{"done and refreshed", facts{ours, done, rereads, seenDone(6)}, doCheckForInput},

		{"a restart", facts{earlierStart}, doClaim},
		{"a restart under another name", facts{otherNode}, doClaim},
		{"a restart without a leader", facts{earlierStart, alone}, doReadLeaderless},
		{"a glob waits for a leader", facts{earlierStart, alone, glob}, doClaim},
		{"a lost claim waits for a leader", facts{earlierStart, alone, lost}, doClaim},
		{"another node's claim waits for a leader", facts{otherNode, alone}, doClaim},

		{"fenced before the log shows it", facts{ours, lost}, doNothing},
		{"lost to a later start", facts{laterStart, lost}, doNothing},
		{"lost to a start under another name", facts{otherNode, lost}, doNothing},
		{"lost to a node that is gone", facts{goneNode, lost}, doClaim},
		{"the log went back to a lost claim", facts{ours, lost, rolledBack}, doClaim},
		{"the log has forgotten a generation", facts{ours, done, forgotten}, doRestoreGeneration},
		{"it shows a shared partition as finished", facts{shared, earlierStart, done, forgotten, rolledBack}, doClaim},
		{"it shows it as finished by another node", facts{shared, otherNode, done, forgotten, rolledBack}, doClaim},
		{"it shows it as unfinished", facts{shared, otherNode, forgotten, rolledBack}, doNothing},
		{"another node has finished it since", facts{shared, otherNode, done, forgotten}, doMarkDone},
	} {
		s := partitionFacts{self: topology.Node{ID: "a", Boot: 2}, state: new(state.State), partition: new(partitionState)}
		s.state.Roster = []topology.Node{s.self, {ID: "b", Boot: 1}}
		for _, fact := range c.facts {
			fact(&s)
		}
		if got := decidePartition(s); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPartitionMustFinishAgainUnderNewerClaim(t *testing.T) {
	part, self := partitionState{done: true, doneClaim: 7}, topology.Node{ID: "a", Boot: 2}
	for _, c := range []struct {
		claim state.Claim
		again bool
	}{
		{state.Claim{Number: 9, Holder: "a", Boot: 2}, true},
		{state.Claim{Number: 9, Holder: "a", Boot: 2, Done: true}, false},
		{state.Claim{Number: 7, Holder: "a", Boot: 2}, false},
		{state.Claim{Number: 9, Holder: "b", Boot: 2}, false},
	} {
		if got := part.mustReadToEndAgain(c.claim, self); got != c.again {
			t.Errorf("under %+v it reads again: %v", c.claim, got)
		}
	}
}
