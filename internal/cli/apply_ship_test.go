package cli

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"weir/node/api"
	"weir/topology"
)

func TestApplyWarnsOfUncheckedRoles(t *testing.T) {
	for name, c := range map[string]struct {
		rejection error
		unchecked []string
		want      string
	}{
		"all checked": {nil, nil, ""},
		"old workers": {nil, []string{"work"},
			"weir: warning: the nodes of role work run the previous release, which cannot check that the new version loads\n"},
		"an old node": {api.NotFound.Errorf("no such route"), nil,
			"weir: warning: the node runs the previous release, which cannot check that the new version loads\n"},
	} {
		t.Run(name, func(t *testing.T) {
			socket := filepath.Join(shortTempDir(t), "node")
			listener, err := net.Listen("unix", socket)
			if err != nil {
				t.Fatal(err)
			}
			node := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if c.rejection != nil {
					api.Refuse(w, c.rejection)
					return
				}
				_ = json.NewEncoder(w).Encode(api.Loaded{Pipeline: "p", Unchecked: c.unchecked}) // The client reports a lost response.
			})}}
			node.Start()
			defer node.Close()

			var stderr strings.Builder
			cmd := new(cobra.Command)
			cmd.SetContext(t.Context())
			cmd.SetErr(&stderr)
			rev := api.Revision{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Spec: "{}"}}}}
			if err := stageRevision(cmd, "unix:"+socket, rev, nil); err != nil || stderr.String() != c.want {
				t.Errorf("got %q and %v, want %q", &stderr, err, c.want)
			}
		})
	}
}
