package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"weir/node/api"
)

func newPause() *cobra.Command {
	return pausing(&cobra.Command{
		Use:   "pause PIPELINE[/ROLE]",
		Short: "Pause a pipeline, or one of its roles",
		Long: `pause PIPELINE stops the taps; records that were already read still flow to the sinks. pause PIPELINE/ROLE stops one
role: it finishes its current records and takes no more, and backpressure then stops the upstream roles and the tap.
The pause lasts until weir resume, even if nodes restart.`,
		Example:           "  weir pause enrich\n  weir pause enrich/database",
		ValidArgsFunction: completeNames(pausable),
	}, "paused")
}

func newResume() *cobra.Command {
	return pausing(&cobra.Command{
		Use:               "resume PIPELINE[/ROLE]",
		Short:             "Resume a pipeline, or one of its roles",
		Long:              `resume PIPELINE ends the pause of its taps and of all its roles. resume PIPELINE/ROLE ends that of one role.`,
		Example:           "  weir resume enrich",
		ValidArgsFunction: completeNames(resumable),
	}, "goes on")
}

// pausing completes pause and resume: both make the call of their name, and print done at the end.
func pausing(cmd *cobra.Command, done string) *cobra.Command {
	cmd.Args = takes(1, 1, "a pipeline, or a role of one as PIPELINE/ROLE, not %d arguments")
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		pipeline, role, _ := strings.Cut(args[0], "/")
		if err := client.call(api.Path("POST /v1/pipelines/%s/%s?role=%s", pipeline, cmd.Name(), role), nil, nil); err != nil {
			return err
		}
		return printf(cmd, "%s %s\n", args[0], done)
	})
	return cmd
}
