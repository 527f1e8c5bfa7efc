package state

import (
	"encoding/json"
	"errors"
	"testing"
)

func TestRulesRiseByAnEntry(t *testing.T) {
	later := Lead("n2", 8)
	later.Rules = RulesNow
	if s, _ := applied(t, Lead("n1", 7), later); s.Rules != 0 || s.Version != VersionFirst {
		t.Errorf("a leader of an old log makes rules %d, version %d", s.Rules, s.Version)
	}
	s, _ := applied(t, Lead("n1", 7), Raise(RulesNow), Raise(0), Fail("none", "", 1))
	if s.Rules != RulesNow || s.Version != VersionNow {
		t.Errorf("rules %d, version %d after the rise", s.Rules, s.Version)
	}
	unknown, _ := json.Marshal(Raise(RulesNow + 1))
	if _, _, err := Next(s, &Entry{Index: 99, Command: unknown}); !errors.Is(err, ErrCannotApply) {
		t.Errorf("rules of a newer program: %v", err)
	}
}
