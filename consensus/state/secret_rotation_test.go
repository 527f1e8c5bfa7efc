package state

import (
	"slices"
	"testing"
)

func TestRotationTakesOneStepAtATime(t *testing.T) {
	spread := Rotation{}.Begin("a", "mark of a", "b")
	other, drop := spread.Begin("a", "mark of a", "c"), spread.Advance()
	if err := new(State).applyRotate(&spread); !matchesRejection(err, "upgrade all nodes first") {
		t.Errorf("with older nodes: %v", err)
	}
	for name, tt := range map[string]struct {
		from, to Rotation
		rejected bool
	}{
		"the command comes again":          {spread, spread, false},
		"another secret while it spreads":  {spread, other, false},
		"a late drop of a replaced secret": {other, drop, true},
		"a late replacement":               {drop, other, true},
		"another secret during the drop":   {drop, drop.Begin("b", "mark of b", "c"), true},
		"the end":                          {drop, drop.Advance(), false},
		"a late beginning":                 {drop.Advance(), spread, true},
	} {
		s := &State{FeatureVersion: 1, Rotation: tt.from}
		if err := s.applyRotate(&tt.to); (err != nil) != tt.rejected {
			t.Errorf("%s: %v", name, err)
		}
	}
	if done := drop.Advance(); spread.Retired != nil || !slices.Equal(done.Retired, []string{"mark of a"}) || done.UnderWay() {
		t.Errorf("from %+v to %+v", spread, done)
	}
}
