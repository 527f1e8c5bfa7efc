package consensus

import (
	"encoding/json"
	"errors"
	"testing"
)

func TestRulesRiseByAnEntry(t *testing.T) {
	later := leader("n2", 8)
	later.Rules = RulesNow
	if s, _ := applied(t, leader("n1", 7), later); s.Rules != 0 || s.Version != stateVersionFirst {
		t.Errorf("a leader of an old log makes rules %d, version %d", s.Rules, s.Version)
	}
	s, _ := applied(t, leader("n1", 7), Raise(RulesNow), Raise(0), Fail("none", "", 1))
	if s.Rules != RulesNow || s.Version != stateVersion {
		t.Errorf("rules %d, version %d after the rise", s.Rules, s.Version)
	}
	unknown, _ := json.Marshal(Raise(RulesNow + 1))
	if _, _, err := s.apply(&entry{Index: 99, Command: unknown}); !errors.Is(err, errCannotApply) {
		t.Errorf("rules of a newer program: %v", err)
	}
}

func TestNewClusterHasTheRulesAndStopsAnOlderWatcher(t *testing.T) {
	bubble(t, func(t *testing.T, net *fabric) {
		for _, m := range net.cluster(2, 1) {
			s := m.State()
			if s.Rules != RulesNow {
				t.Errorf("%s has rules %d", m.node.ID, s.Rules)
			}
			for _, at := range []uint64{0, s.Index, s.Index + 5} {
				f := m.frameAfter(watchRequest{Version: watchVersion, Index: at}, at)
				var c Command
				if f.State != nil || len(f.Entries) != 1 || json.Unmarshal(f.Entries[0].Command, &c) != nil ||
					c.Kind != kindRules || f.Entries[0].Index <= at {
					t.Errorf("an older watcher at index %d gets %+v", at, f)
				}
			}
		}
	})
}

// A node that passed through all States of the past could start a role with settings that the pipeline has no more.
func TestNewWatcherGetsThePresentState(t *testing.T) {
	bubble(t, func(t *testing.T, net *fabric) {
		m := net.cluster(1, 1)[0]
		if f := m.frameAfter(watchRequest{Version: watchVersion, Rules: RulesNow}, 0); f.State == nil || len(f.Entries) > 0 {
			t.Errorf("it gets %d entries, and the State %v", len(f.Entries), f.State)
		}
	})
}
