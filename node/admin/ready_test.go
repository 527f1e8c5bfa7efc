package admin

import (
	"strings"
	"testing"
)

func TestReadiness(t *testing.T) {
	refuses := []string{"role p/work does not run"}
	for name, c := range map[string]struct {
		node condition
		fail string
	}{
		"at work":                        {condition{inCluster: true, admitted: true, started: true}, ""},
		"it has lost its leader":         {condition{inCluster: true, admitted: true, started: true, alone: true}, ""},
		"the first to return":            {condition{inCluster: true, alone: true}, ""},
		"its saved State may be old":     {condition{inCluster: true, alone: true, refusals: refuses}, ""},
		"the first of a new cluster":     {condition{expects: true, alone: true}, ""},
		"it may yet find a cluster":      {condition{expects: true}, "cluster admitted roles"},
		"its seeds are away":             {condition{alone: true}, "cluster"},
		"a leader has yet to admit it":   {condition{inCluster: true}, "admitted roles"},
		"its roles have yet to start":    {condition{inCluster: true, admitted: true}, "roles"},
		"it refuses a role":              {condition{inCluster: true, admitted: true, started: true, refusals: refuses}, "roles"},
		"it refuses, and has no leader":  {condition{inCluster: true, admitted: true, started: true, alone: true, refusals: refuses}, "roles"},
		"it drains, and has no leader":   {condition{inCluster: true, started: true, alone: true, draining: true}, "staying"},
		"the leader has found it absent": {condition{inCluster: true, started: true}, "admitted"},
	} {
		var failed []string
		for _, check := range c.node.checks() {
			if !check.holds {
				failed = append(failed, check.name)
			}
		}
		got := strings.Join(failed, " ")
		if got != c.fail {
			t.Errorf("%s: these checks fail: %q, want %q", name, got, c.fail)
		}
	}
}
