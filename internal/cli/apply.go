package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/run/session"
	"weir/internal/ship"
	"weir/node/api"
)

// newApplyCommand returns "weir apply", which creates or updates a pipeline in a running cluster. A revision is the
// pipeline as the file defines it. The command:
//
//  1. Asks the cluster for a dry run. The response, an api.Plan, describes how the revision would change the pipeline.
//  2. Uploads the files that the programs need, and waits until a node has loaded them (--ship). With --from-start, this is the
//     first step. It then clears the response caches of the roles in --forget.
//  3. Submits the revision together with the pipeline version that the dry run saw, so that the cluster rejects it if
//     someone else has changed the pipeline in the meantime.
func newApplyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Create or update a pipeline from a file",
		Long: `apply creates a pipeline in the cluster, or updates the one with that name while records flow. New edges open
immediately. Removed edges and roles close when they have no records in flight. If someone else changed the pipeline at the
same time, apply changes nothing and exits 75. It exits 78 for an edit that would lose records or give a wrong result.

The cluster stores the graph and the settings of the roles, such as output and attempts. Programs, taps and sinks
come from each node's own copy of the file. Finally, apply lists what the nodes are missing.

With --from-start, apply first removes the pipeline. It deletes positions, state, dead letters and the offsets of a
Kafka group, drops waiting jobs, and has the nodes replace the files that the pipeline has written. If input is
missing, the old files and the dead letters are kept. It exits 78 if a table would get duplicates or partial totals.
Open windows whose input cannot be read again are emitted first. Nodes adopt edited built-in steps without a restart.

A scheduled run never starts over. If a scheduled pipeline has results, an edit that changes them needs --from-start,
or --keep-results with the edited roles. For a role that computes totals, --keep-results also lets each later run add
totals of its own.

With --ship, every node with --allow-exec serves the programs, built-in steps, endpoints and merges, and needs no
copy of the file. Programs that the file names by a relative path, and those listed under files, are
uploaded to those nodes. Apply again to roll out a changed script; no record is lost. apply waits until a node has
loaded the new version. If none can, it changes nothing and exits 78.`,
		Example: "  weir plan enrich.yaml; weir apply enrich.yaml",
	}
	var forget []string
	addForgetFlag(cmd.Flags(), &forget)
	request := new(rerun.Request)
	addKeepResultsFlag(cmd.Flags(), request, "keep the results that `ROLE` of a scheduled pipeline has made so far")
	return setUpRevisionCommand(cmd, request, func(cmd *cobra.Command, addr string, f *pipefile.File, rev api.Revision, files *ship.Bundle) (plan api.Plan, err error) {
		if err = callNode(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/plan", rev.Pipeline.Name), rev, &plan); err != nil || plan.Refused != "" {
			return plan, err
		}
		if !request.FromStart {
			if err := stageRevision(cmd, addr, rev, files); err != nil {
				return api.Plan{}, err
			}
		}
		if files != nil {
			// plan.Lacks has a message for each thing that the nodes are missing. Drop those about the shipped files, because
			// uploadBundle has already reported on them.
			plan.Lacks = slices.DeleteFunc(plan.Lacks, func(message string) bool {
				return plan.LackCodes[message] == reasoncode.FilesUnavailable
			})
		}
		if err := clearResponseCaches(cmd, addr, f, forget); err != nil {
			return api.Plan{}, err
		}
		// If the version after the apply (Next) is the current one, the pipeline is unchanged. The revision must still be
		// submitted if it carries a fingerprint, because that may have changed without causing a new version.
		if plan.Version == plan.Next && rev.Pipeline.PlanFingerprint == "" {
			return plan, nil
		}
		rev.Version = plan.Version
		var applied api.Plan // stays empty if the request fails
		err = callNode(cmd.Context(), addr, api.Path("PUT /v1/pipelines/%s", rev.Pipeline.Name), rev, &applied)
		return applied, err
	})
}

// setUpRevisionCommand adds the arguments, flags and RunE that "weir apply" and "weir plan" share. RunE loads the
// pipeline file, passes it to send as a revision, and prints the plan that send returns.
func setUpRevisionCommand(cmd *cobra.Command, request *rerun.Request,
	send func(*cobra.Command, string, *pipefile.File, api.Revision, *ship.Bundle) (api.Plan, error)) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = oneFileArg, completeFile
	client := newNodeClient(cmd, "print the changes as JSON")
	addFromStartFlags(cmd.Flags(), request)
	shipFiles := cmd.Flags().Bool("ship", false, "send the programs and their files to the nodes that have --allow-exec")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		// The pipeline will not run in this process, so the file is loaded without requiring values for its variables.
		f, err := loadForInspection(args[0], cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		forget, _ := cmd.Flags().GetStringSlice("forget") // Only apply has this flag.
		if err := checkForgetFlag(f, forget); err != nil {
			return err
		}
		if err := checkKeptRoles(f, *request); err != nil {
			return err
		}
		warnOfUntrackedFiles(cmd, f)
		var files *ship.Bundle
		if *shipFiles {
			if files, err = packBundle(f); err != nil {
				return err
			}
		}
		if request.FromStart && cmd.Name() == "plan" {
			return previewReset(cmd, client.addr, f, *request)
		}
		rev := session.NewRevision(f)
		rev.KeepResults = request.KeepResults
		if request.FromStart {
			if err := stageRevision(cmd, client.addr, rev, files); err != nil { // before anything is removed
				return err
			}
			if err := resetPipeline(cmd, client.addr, f, *request); err != nil {
				return err
			}
		}
		// Send a hash of each file that the programs need, so that the cluster can report nodes whose copy differs.
		for name := range f.Roles {
			for file, digest := range f.FileDigests(name) {
				rev.Programs[name+"/"+file] = digest
			}
		}
		// The cluster stores the fingerprint, and compares later edits with it.
		rev.Pipeline.PlanFingerprint = rerun.EncodedFingerprint(f)
		response, sendErr := send(cmd, client.addr, f, rev, files)
		// A plan from the cluster always names its pipeline. If no plan has arrived, there is nothing to print.
		if response.Pipeline == "" {
			return sendErr
		}
		switch err := client.printResponse(response, formatPlan(response)); {
		case err != nil:
			return err
		case response.Unsafe: // Records or state would not survive the edit.
			return exitcode.Errorf(exitcode.Config, "%s", response.Refused)
		case response.Refused != "":
			return exitcode.Errorf(exitcode.Failed, "%s", response.Refused)
		}
		return sendErr
	})
	return cmd
}

// checkKeptRoles returns an error unless the roles of --keep-results are in the file.
func checkKeptRoles(f *pipefile.File, request rerun.Request) error {
	for _, role := range request.KeepResults {
		if _, exists := f.Roles[role]; !exists || f.DeclaredName(role) != role {
			return exitcode.Errorf(exitcode.Usage, "--keep-results %s: pipeline %s has no such role", role, f.Pipeline.Name)
		}
	}
	return nil
}
