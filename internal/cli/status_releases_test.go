package cli

import (
	"strings"
	"testing"

	"weir/node/api"
)

func TestStatusShowsReleases(t *testing.T) {
	for want, third := range map[string]api.Node{
		"weir 0.9.0 on all nodes\n":             {ID: "c", Version: "0.8.0", State: "left"},
		"weir 0.8.0 on c\nweir 0.9.0 on a, b\n": {ID: "c", Version: "0.8.0", State: "alive"},
		"weir 0.9.0 on a, b\n":                  {ID: "c", State: "suspect"},
	} {
		var got strings.Builder
		writeReleases(&got, []api.Node{{ID: "a", Version: "0.9.0"}, {ID: "b", Version: "0.9.0"}, third})
		if got.String() != want {
			t.Errorf("with %+v: got %q, want %q", third, &got, want)
		}
	}
}
