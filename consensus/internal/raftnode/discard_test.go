package raftnode

import "testing"

func TestDiscardReason(t *testing.T) {
	type facts = membershipFacts
	const long = UnusedTimeout + 1
	for name, test := range map[string]struct {
		facts facts
		want  DiscardReason
	}{
		"a voter without contact":       {facts{listedInState: true, wasVoter: true, hasQuorum: true, sinceLeaderContact: long}, Keep},
		"a log from before a recovery":  {facts{listedInState: true, lastIndex: 9, stateBegan: 10}, Superseded},
		"the log of a recovery":         {facts{listedInState: true, lastIndex: 10, stateBegan: 10}, Keep},
		"an empty log after a recovery": {facts{stateBegan: 10}, Keep},
		"initial, before an election":   {facts{isInitial: true, inRaftConfig: true}, Keep},
		"initial, after an election":    {facts{isInitial: true, stateHasLog: true, listedInState: true}, Keep},
		"initial, in another cluster":   {facts{isInitial: true, inRaftConfig: true, stateHasLog: true}, joinedOtherLog},
		"removed, as raft knows":        {facts{wasVoter: true, stateIndex: 5, lastIndex: 9}, removed},
		"removed while it was away":     {facts{wasVoter: true, inRaftConfig: true, stateIndex: 10, lastIndex: 9}, removed},
		"restarted with an old State":   {facts{wasVoter: true, inRaftConfig: true, stateIndex: 9, lastIndex: 9}, Keep},
		"a learner in contact":          {facts{hasQuorum: true, sinceLeaderContact: UnusedTimeout}, Keep},
		"an abandoned learner":          {facts{hasQuorum: true, sinceLeaderContact: long}, neverPromoted},
		"a learner without a quorum":    {facts{sinceLeaderContact: long}, Keep},
		"an uncommitted promotion":      {facts{hasQuorum: true, sinceLeaderContact: long, inRaftConfig: true, lastIndex: 9}, Keep},
		"an overwritten promotion":      {facts{hasQuorum: true, sinceLeaderContact: long, inRaftConfig: true, stateIndex: 9}, neverPromoted},
	} {
		if got := test.facts.discardReason(); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
