package cli

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"

	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/ship"
	"weir/node/api"
)

// TestApplyRetriesWithoutSettings imitates a node built from commit f705d50, which rejects a role that has settings.
// The command must send the file again without them.
func TestApplyRetriesWithoutSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "p.yaml")
	text := "pipeline: p\ngraph: a -> b\nroles:\n  a: {tap: put}\n  b: {sink: discard, attempts: 4}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	calls := 0
	cmd := setUpRevisionCommand(new(cobra.Command), new(rerun.Request), func(_ *cobra.Command, _ string, _ *pipefile.File, r api.Revision, _ *ship.Bundle) (api.Plan, error) {
		calls++
		for _, role := range r.Pipeline.Roles {
			if role.Settings != nil {
				return api.Plan{}, errors.New("body.pipeline.roles[0].settings: unexpected property")
			}
		}
		return api.Plan{Pipeline: "p", Next: 1}, nil
	})
	cmd.SetOut(io.Discard)
	cmd.SetArgs([]string{file})
	if err := cmd.Execute(); err != nil || calls != 2 {
		t.Errorf("after %d calls: %v", calls, err)
	}
}
