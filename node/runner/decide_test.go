package runner

import (
	"testing"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

func TestDecide(t *testing.T) {
	type facts []func(*situation)
	claimed := func(holder topology.NodeID, boot uint64) func(*situation) {
		return func(s *situation) {
			s.known = true
			s.claim = consensus.Claim{Holder: holder, Boot: boot, Number: 7}
		}
	}
	reading := func(claim uint64) func(*situation) {
		return func(s *situation) { s.part.run = &sourceRun{claim: consensus.Claim{Number: claim}} }
	}
	seenDone := func(claim uint64) func(*situation) {
		return func(s *situation) { s.part.stale = claim }
	}
	var (
		ours         = claimed("a", 2)
		earlierStart = claimed("a", 1)
		laterStart   = claimed("a", 3)
		otherNode    = claimed("b", 1)
		goneNode     = claimed("c", 1)

		shared  = func(s *situation) { s.can.Shared = true }
		once    = func(s *situation) { s.can.ReadsOnce = true }
		rereads = func(s *situation) { s.can.Rereads = struct{ stream.RereadTap }{} }
		whole   = func(s *situation) { s.whole = true }
		watched = func(s *situation) { s.input.Watched = true }
		glob    = func(s *situation) { s.input.Several = true }

		done       = func(s *situation) { s.claim.Done = true }
		ledger     = func(s *situation) { s.claim.Ledger = []byte{1} }
		savedState = func(s *situation) { s.state.Roster[0].Boot = 1 }
		rolledBack = func(s *situation) { s.state.Began = 8 }
		noted      = func(s *situation) { s.part.done = true }
		looked     = func(s *situation) { s.part.looked = true }
		lost       = func(s *situation) { s.part.lost = 7 }
		forgotten  = func(s *situation) { s.part.forgotten = true }
		alone      = func(s *situation) { s.alone = true }
		stopped    = func(s *situation) { s.stopped = true }
	)
	for _, c := range []struct {
		name  string
		facts facts
		want  action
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

		{"done", facts{otherNode, done}, doFinish},
		{"done and noted", facts{ours, done, noted}, doNothing},
		{"done in a whole role", facts{ours, done, whole}, doRead},
		{"done, but may have grown", facts{ours, done, rereads, ledger}, doLookAgain},
		{"done, and has not grown", facts{ours, done, rereads, ledger, looked}, doFinish},
		{"done and watched", facts{ours, done, rereads, ledger, looked, watched}, doLookAgain},
		{"done in a saved state", facts{earlierStart, done, rereads, savedState}, doNothing},
		{"done without a ledger", facts{earlierStart, done, rereads}, doRefresh},
		{"done, and not yet refreshed", facts{earlierStart, done, rereads, seenDone(7)}, doRefresh},
		{"done and refreshed", facts{ours, done, rereads, seenDone(6)}, doLookAgain},

		{"a restart", facts{earlierStart}, doClaim},
		{"a restart under another name", facts{otherNode}, doClaim},
		{"a restart without a leader", facts{earlierStart, alone}, doReadAlone},
		{"a glob waits for a leader", facts{earlierStart, alone, glob}, doClaim},
		{"a lost claim waits for a leader", facts{earlierStart, alone, lost}, doClaim},
		{"another node's claim waits for a leader", facts{otherNode, alone}, doClaim},

		{"fenced before the log shows it", facts{ours, lost}, doNothing},
		{"lost to a later start", facts{laterStart, lost}, doNothing},
		{"lost to a start under another name", facts{otherNode, lost}, doNothing},
		{"lost to a node that is gone", facts{goneNode, lost}, doClaim},
		{"the log went back to a lost claim", facts{ours, lost, rolledBack}, doClaim},
		{"the log has forgotten a generation", facts{ours, done, forgotten}, doRestore},
	} {
		s := situation{self: topology.Node{ID: "a", Boot: 2}, state: new(consensus.State), part: new(partition)}
		s.state.Roster = []topology.Node{s.self, {ID: "b", Boot: 1}}
		for _, fact := range c.facts {
			fact(&s)
		}
		if got := decide(s); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestNewClaimOvertakesTheEnd(t *testing.T) {
	part, self := partition{done: true, doneClaim: 7}, topology.Node{ID: "a", Boot: 2}
	for _, c := range []struct {
		claim consensus.Claim
		again bool
	}{
		{consensus.Claim{Number: 9, Holder: "a", Boot: 2}, true},
		{consensus.Claim{Number: 9, Holder: "a", Boot: 2, Done: true}, false},
		{consensus.Claim{Number: 7, Holder: "a", Boot: 2}, false},
		{consensus.Claim{Number: 9, Holder: "b", Boot: 2}, false},
	} {
		if got := part.endIsLost(c.claim, self); got != c.again {
			t.Errorf("under %+v it reads again: %v", c.claim, got)
		}
	}
}
