package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/run/datadir"
	"weir/internal/run/session"
	"weir/internal/ship"
	"weir/node/api"
)

// newPlanCommand returns "weir plan", the dry run of "weir apply". It compares a pipeline file with the pipeline in a
// running cluster or, with --data-dir, with the earlier runs in a data directory. A plan, in this file, is the result of
// that comparison: the changes that the file would make.
func newPlanCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan FILE",
		Short: "Show what apply would change; exit 3 if there is a difference",
		Long: `plan shows what apply would change, and changes nothing. It also lists roles that no node serves, and programs that
differ from those in the file or beside it. It exits 0 if the cluster matches the file, and 3 if it differs. It exits
78 for an edit that would lose records or give a wrong result, and 1 if apply would reject the file for another
reason. Give it --ship if you give that to apply.

With --data-dir, plan needs no cluster. It reports whether weir run or weir up with the same flags would continue in
that directory or start over, and why. It exits 0 or 78.

With --from-start, plan reports what starting over would do: which input is missing, which calls are repeated, and
whether a table prevents it. It exits 0 or 78.`,
		Example: "  weir plan enrich.yaml\n  weir plan enrich.yaml --data-dir state",
	}
	dataDir := cmd.Flags().String("data-dir", "", "compare with the earlier runs in `DIR`; no environment variable sets this flag")
	cmd.Flags().Lookup("data-dir").Annotations = map[string][]string{noEnvAnnotation: {"WEIR_DATA_DIR is that of a node, whose cluster plan asks"}}
	var request rerun.Request
	var keep []string
	addKeepFlag(cmd.Flags(), &keep)
	addUpdateFlags(cmd.Flags(), &request)
	variables := addSetFlag(cmd.Flags())
	// setUpRevisionCommand adds the flags and the RunE that plan has in common with apply. That RunE loads the file, and
	// calls this function with the revision rev, which is the proposed new definition of the pipeline.
	setUpRevisionCommand(cmd, &request, func(cmd *cobra.Command, addr string, _ *pipefile.File, rev api.Revision, _ *ship.Bundle) (plan api.Plan, err error) {
		err = callNode(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/plan", rev.Pipeline.Name), rev, &plan)
		// Unless the node would reject the file, exit with WouldChange if the cluster differs from it. That is so if an apply
		// would raise the pipeline's version to Next or make other changes, or if the cluster lacks something, such as a node
		// that serves a role.
		if err == nil && plan.Refused == "" && (plan.Version != plan.Next || len(plan.Changes)+len(plan.Lacks) > 0) {
			err = exitcode.Wrap(exitcode.WouldChange, nil)
		}
		return plan, err
	})
	runOnCluster := cmd.RunE
	runOnDataDir := wrapRunE(func(cmd *cobra.Command, args []string) error {
		request.FlagsToDrop = flagsToDrop(cmd.Flags())
		return withAdviceOnFlags(planAgainstDataDir(cmd, args[0], *dataDir, variables, request, keep), request)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// --set, --keep or --update without --data-dir also takes the second path, which rejects it.
		if *dataDir == "" && len(variables)+len(keep) == 0 && !request.Update && !request.Resume {
			return runOnCluster(cmd, args)
		}
		return runOnDataDir(cmd, args)
	}
	return cmd
}

// planAgainstDataDir reports whether "weir run" or "weir up" could resume from dataDir with the pipeline file at path.
func planAgainstDataDir(cmd *cobra.Command, path, dataDir string, variables map[string]string, request rerun.Request, keep []string) error {
	if dataDir == "" && (request.Update || request.Resume) {
		return exitcode.Errorf(exitcode.Usage, "--update, --resume, --redo-file and --redo-where need the --data-dir of the earlier runs")
	}
	if dataDir == "" && len(keep) > 0 {
		return exitcode.Errorf(exitcode.Usage, "--keep needs the --data-dir that has the responses")
	}
	if dataDir == "" {
		return exitcode.Errorf(exitcode.Usage, "--set requires --data-dir: in a cluster, each node has its own variables")
	}
	// variables holds the values of --set, for the ${NAME} placeholders in the file.
	f, err := loadPipelineFromPath(path, variables, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	if f, err = datadir.ChooseDefaults(dataDir, f, request, func(note string) { fmt.Fprintln(cmd.ErrOrStderr(), "weir:", note) }); err != nil {
		return err
	}
	if err := checkKeepFlag(f, keep, nil); err != nil {
		return err
	}
	request.IsPreview = true
	verdict, err := session.Preview(datadir.ForPreview(dataDir, f, assemble.ThisMachine()), session.Options{Request: request, Keep: keep})
	if err != nil {
		return err
	}
	return printVerdict(cmd, f.Pipeline.Name, dataDir, verdict)
}

// printVerdict prints the verdict on a pipeline in the form of a cluster's plan, and returns an error for a rejection.
// dataDir is empty for a pipeline in the cluster.
func printVerdict(cmd *cobra.Command, pipeline, dataDir string, verdict rerun.Verdict) (err error) {
	location := "the cluster"
	if dataDir != "" {
		location = fmt.Sprintf("data directory %q", dataDir)
	}
	var text string
	switch verdict.Outcome {
	case rerun.Continue:
		text = fmt.Sprintf("pipeline %s can continue in %s\n", pipeline, location)
	case rerun.StartOver:
		text = fmt.Sprintf("pipeline %s can start over in %s\n", pipeline, location)
	case rerun.Reject:
		err = session.RejectionError(dataDir, verdict)
	}
	result := struct {
		api.Plan
		Steps []rerun.Action `json:"steps,omitempty"`
	}{api.Plan{Pipeline: pipeline, Changes: []string{}, Lacks: []string{}, Notes: verdict.NoteTexts(), Refused: verdict.Rejection.String()}, verdict.Steps()}
	for _, warning := range verdict.Warnings {
		result.Notes = append(result.Notes, "warning: "+warning.String())
	}
	for _, note := range result.Notes {
		text += "  " + terminal.Sanitize(note) + "\n"
	}
	for i, step := range result.Steps {
		text += fmt.Sprintf("  %d. %s\n", i+1, step)
	}
	result.Unsafe = verdict.Outcome == rerun.Reject
	result.NeedsFromStart = result.Unsafe && !verdict.Request.FromStart
	asJSON, _ := cmd.Flags().GetBool("json") // setUpRevisionCommand has added the flag.
	return cmp.Or((&nodeClient{cmd: cmd, asJSON: asJSON}).printResponse(result, text), err)
}

// formatPlan formats a plan: the change of version, the edits, any remarks, and what the nodes are missing.
func formatPlan(plan api.Plan) string {
	b := new(strings.Builder)
	switch {
	case plan.Version == plan.Next:
		fmt.Fprintf(b, "pipeline %s matches this file, version %d\n", plan.Pipeline, plan.Version)
	case plan.Version == 0:
		fmt.Fprintf(b, "pipeline %s is new\n", plan.Pipeline)
	default:
		fmt.Fprintf(b, "pipeline %s, version %d -> %d\n", plan.Pipeline, plan.Version, plan.Next)
	}
	for _, change := range plan.Changes {
		fmt.Fprintf(b, "  %s\n", change)
	}
	for _, remark := range plan.Notes {
		fmt.Fprintln(b, remark)
	}
	for _, missing := range plan.Lacks {
		fmt.Fprintln(b, missing)
	}
	return b.String()
}
