package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

// bulkVerb is a jobVerb that can change all jobs in a state.
type bulkVerb struct {
	past   string
	states []string
}

var bulkVerbs = map[string]bulkVerb{
	"retry":  {"retried", []string{"failed", "timed out", "cancelled", "done", "scheduled"}},
	"cancel": {"cancelled", []string{"scheduled", "accepted", api.JobRunning}},
}

// extend gives the command of a jobVerb the flag --state, with which it takes a pipeline instead of ids.
func (v bulkVerb) extend(cmd *cobra.Command, client *client) {
	name, choices := cmd.Name(), strings.Join(v.states, ", ")
	state := cmd.Flags().String("state", "", name+" all jobs of a pipeline that are in this `STATE` now: "+choices)
	completeFlag(cmd, "state", v.states...)
	cmd.Use += " | " + name + " PIPELINE --state STATE"
	cmd.Example += fmt.Sprintf("\n  weir jobs %s pages --state %s", name, v.states[0])
	checkIDs, runIDs := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !cmd.Flags().Changed("state"):
			return checkIDs(cmd, args)
		case !slices.Contains(v.states, *state):
			return fmt.Errorf("--state %s: choose %s", *state, choices)
		}
		return takes(1, 1, "one pipeline with --state, not %d")(cmd, args)
	}
	runAll := verb(func(cmd *cobra.Command, args []string) error { return v.run(cmd, client, args[0], *state) })
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *state == "" {
			return runIDs(cmd, args)
		}
		return runAll(cmd, args)
	}
}

// run prints how many jobs were changed, also if an error stops it halfway.
func (v bulkVerb) run(cmd *cobra.Command, client *client, pipeline, state string) error {
	at, err := nodeAt(cmd.Context(), client.addr)
	if err != nil {
		return err
	}
	var last api.JobsChanged
	text := func() string {
		return fmt.Sprintf("%s %s of %s", v.past, count(uint64(last.Changed)), plural(uint64(last.Of), state+" job"))
	}
	con := terminal.NewConsole(cmd.ErrOrStderr())
	route := api.Path("POST /v1/pipelines/%s/jobs/%s?state=%s", pipeline, cmd.Name(), state)
	err = api.Stream(cmd.Context(), at, route, nil, func(line json.RawMessage) error {
		err := json.Unmarshal(line, &last)
		con.SetProgress(text())
		return err
	})
	con.SetProgress("")
	if err == nil && !last.Done {
		err = exitcode.Errorf(exitcode.Unreachable, "the node has left before the end: run the command again")
	}
	if err != nil && last.Changed == 0 {
		return explainOlder(err, "retry and cancel by state")
	}
	return cmp.Or(err, client.print(last, text()+"\n"))
}
