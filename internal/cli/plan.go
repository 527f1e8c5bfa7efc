package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/run/datadir"
	"weir/internal/ship"
	"weir/node/api"
)

func newPlan() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan FILE",
		Short: "Show what apply would change; exit 3 if there is a difference",
		Long: `plan shows what apply would change, and changes nothing. It also lists roles that no node serves, and programs that
differ from those in the file or beside it. It exits 0 if the cluster matches the file, and 3 if it differs. It exits
78 for an edit that would lose records or give a wrong result, and 1 if apply would refuse the file for another
reason. Give it --ship if you give that to apply.

With --data-dir, plan asks no cluster. It says whether weir run or weir up can continue in that directory with the
file, and exits 0 or 78.`,
		Example: "  weir plan enrich.yaml\n  weir plan enrich.yaml --data-dir state",
	}
	dataDir := cmd.Flags().String("data-dir", "", "compare with the earlier runs in `DIR`; no environment variable sets this flag")
	cmd.Flags().Lookup("data-dir").Annotations = map[string][]string{noVariable: {"WEIR_DATA_DIR is that of a node, whose cluster plan asks"}}
	set := addSet(cmd.Flags())
	revising(cmd, func(cmd *cobra.Command, addr string, _ *pipefile.File, r api.Revision, _ *ship.Bundle) (plan api.Plan, err error) {
		err = call(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/plan", r.Pipeline.Name), r, &plan)
		if err == nil && plan.Refused == "" && (plan.Version != plan.Next || len(plan.Changes)+len(plan.Lacks) > 0) {
			err = exitcode.Wrap(exitcode.WouldChange, nil)
		}
		return plan, err
	})
	ofCluster := cmd.RunE
	ofDir := verb(func(cmd *cobra.Command, args []string) error { return planRun(cmd, args[0], *dataDir, set) })
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *dataDir == "" && len(set) == 0 {
			return ofCluster(cmd, args)
		}
		return ofDir(cmd, args)
	}
	return cmd
}

// planRun shows the verdict that a run of a file would get in a data directory.
func planRun(cmd *cobra.Command, path, dataDir string, set map[string]string) error {
	if dataDir == "" {
		return exitcode.Errorf(exitcode.Usage, "--set goes with --data-dir: in a cluster, each node has its own variables")
	}
	f, err := loadOnce(path, set, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	v, err := datadir.PreviewResume(dataDir, f, assemble.ThisMachine())
	if err != nil {
		return err
	}
	text := fmt.Sprintf("pipeline %s can continue in %s\n", f.Pipeline.Name, dataDir)
	for _, note := range v.Notes {
		text += "  " + note + "\n"
	}
	if v.Refusal != "" {
		text = ""
		err = exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: %s", dataDir, v.Refusal)
	}
	answer := api.Plan{Pipeline: f.Pipeline.Name, Changes: []string{}, Lacks: []string{}, Notes: v.Notes}
	answer.Refused = v.Refusal
	answer.Unsafe = v.Refusal != ""
	answer.NeedsFromStart = answer.Unsafe
	asJSON, _ := cmd.Flags().GetBool("json") // revising has added the flag.
	return cmp.Or((&client{cmd: cmd, json: asJSON}).print(answer, text), err)
}

// planText shows a plan to a person.
func planText(plan api.Plan) string {
	b := new(strings.Builder)
	switch {
	case plan.Version == plan.Next:
		fmt.Fprintf(b, "pipeline %s is as this file has it, version %d\n", plan.Pipeline, plan.Version)
	case plan.Version == 0:
		fmt.Fprintf(b, "pipeline %s is new\n", plan.Pipeline)
	default:
		fmt.Fprintf(b, "pipeline %s, version %d -> %d\n", plan.Pipeline, plan.Version, plan.Next)
	}
	for _, change := range plan.Changes {
		fmt.Fprintf(b, "  %s\n", change)
	}
	for _, note := range plan.Notes {
		fmt.Fprintln(b, note)
	}
	for _, lack := range plan.Lacks {
		fmt.Fprintln(b, lack)
	}
	return b.String()
}
