package cli

import (
	"strings"
	"testing"

	"weir/internal/dead"
	"weir/node/api"
)

func TestDeadLetterListReportsOmissions(t *testing.T) {
	one := make([]dead.Letter, 1)
	for want, list := range map[string]api.Letters{
		"no dead letters\n":                             {},
		"no dead letters on the nodes that responded\n": {Silent: []string{"n2"}},
		"and 999 more: --limit shows them\n":            {Letters: one, More: 999},
		"and 1,000 more: --limit goes up to 1,000;":     {Letters: one, More: 1000},
	} {
		if got := formatDeadLetterList(list, true); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
