package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/spf13/cobra"

	"weir/node"
)

// versionInfo identifies this build of weir. It is what "weir version" prints.
type versionInfo struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // the git commit, if built from a checkout
	Modified bool   `json:"modified,omitempty"` // the checkout had uncommitted changes
	Go       string `json:"go"`
}

func newVersionCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Example: "  weir version --json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print it as JSON")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		return writeVersion(cmd.OutOrStdout(), asJSON)
	})
	return cmd
}

func writeVersion(w io.Writer, asJSON bool) error {
	info, _ := debug.ReadBuildInfo() // nil only in a build without module support
	v := versionFromBuildInfo(info)
	if asJSON {
		return json.NewEncoder(w).Encode(v)
	}
	line := "weir " + v.Version
	if v.Revision != "" {
		line += fmt.Sprintf(" (%.12s", v.Revision)
		if v.Modified {
			line += ", modified"
		}
		line += ")"
	}
	_, err := fmt.Fprintln(w, line+", "+v.Go)
	return err
}

// versionFromBuildInfo extracts the version from the build information embedded in the binary. info may be nil.
func versionFromBuildInfo(info *debug.BuildInfo) versionInfo {
	v := versionInfo{Version: node.Version}
	if info == nil {
		return v
	}
	v.Go = info.GoVersion
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}
