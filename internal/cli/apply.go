package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/session"
	"weir/internal/ship"
	"weir/node/api"
)

func newApply() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Create or update a pipeline from a file",
		Long: `apply creates a pipeline in the cluster, or updates the one with that name while records flow. New edges open at
once. Removed edges and roles close when they have no records in flight. If someone else changed the pipeline at the
same time, apply changes nothing and exits 75. It exits 78 for an edit that would lose records or give a wrong result.

The cluster stores the graph and the settings of the roles, such as output and attempts. Programs, taps and sinks
come from each node's own copy of the file. Finally, apply lists what the nodes are missing.

With --from-start, apply first removes the pipeline. It forgets positions, state, dead letters and the offsets of a
Kafka group, drops jobs that wait, and has the nodes replace the files that the pipeline has written.

With --ship, every node with --allow-exec serves the programs, built-in steps, endpoints and merges, and needs no
copy of the file. Programs that the file names by a relative path, and what its key files lists, are uploaded and
travel to those nodes. Apply again to roll out a changed script; no record is lost.`,
		Example: "  weir plan enrich.yaml; weir apply enrich.yaml",
	}
	addFromStart(cmd.Flags(), new(bool))
	var forget []string
	addForget(cmd.Flags(), &forget)
	return revising(cmd, func(cmd *cobra.Command, addr string, f *pipefile.File, r api.Revision, files *ship.Bundle) (plan api.Plan, err error) {
		if err = call(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/plan", r.Pipeline.Name), r, &plan); err != nil || plan.Refused != "" {
			return plan, err
		}
		if files != nil { // also if nothing changes: the nodes may have lost them
			if err := upload(cmd, addr, r.Pipeline.Name, files); err != nil {
				return api.Plan{}, err
			}
			plan.Lacks = slices.DeleteFunc(plan.Lacks, files.IsUnavailableMessage) // upload has named the nodes that still lack them
		}
		if err := forgetAnswers(cmd, addr, f, forget); err != nil {
			return api.Plan{}, err
		}
		if plan.Version == plan.Next && r.Pipeline.Basis == "" { // Otherwise the basis may be new.
			return plan, nil
		}
		r.Version = plan.Version
		var done api.Plan // stays empty where it was not done
		err = call(cmd.Context(), addr, api.Path("PUT /v1/pipelines/%s", r.Pipeline.Name), r, &done)
		return done, err
	})
}

// revising completes apply and plan: ask sends the file, and the command prints the plan that comes back.
func revising(cmd *cobra.Command, ask func(*cobra.Command, string, *pipefile.File, api.Revision, *ship.Bundle) (api.Plan, error)) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = oneFile, completeFile
	client := newClient(cmd, "print the changes as JSON")
	ships := cmd.Flags().Bool("ship", false, "send the programs and their files to the nodes that have --allow-exec")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		f, err := loadDraft(args[0], cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		forget, _ := cmd.Flags().GetStringSlice("forget") // Only apply has that flag.
		if err := checkForget(f, forget); err != nil {
			return err
		}
		var files *ship.Bundle
		if *ships {
			if files, err = packFiles(f); err != nil {
				return err
			}
		}
		if over, _ := cmd.Flags().GetBool("from-start"); over { // Only apply has that flag.
			if err := startOver(cmd, client.addr, f); err != nil {
				return err
			}
		}
		r := session.NewRevision(f)
		for name := range f.Roles {
			for file, digest := range f.FileDigests(name) {
				r.Programs[name+"/"+file] = digest
			}
		}
		r.Pipeline.Basis = plan.EncodedFingerprint(f)
		plan, asked := ask(cmd, client.addr, f, r, files)
		if asked != nil && strings.Contains(asked.Error(), "basis: unexpected property") { // the node runs a release that stores none
			if remembers(f) {
				return exitcode.Errorf(exitcode.Config, "the node runs a release that lacks remember: upgrade all nodes first")
			}
			r.Pipeline.Basis = ""
			plan, asked = ask(cmd, client.addr, f, r, files)
		}
		if asked != nil && strings.Contains(asked.Error(), "settings: unexpected property") { // the node runs a release that stores none
			for i := range r.Pipeline.Roles {
				r.Pipeline.Roles[i].Settings = nil
			}
			plan, asked = ask(cmd, client.addr, f, r, files)
		}
		if asked != nil && strings.Contains(asked.Error(), "compress: unexpected property") {
			return exitcode.Errorf(exitcode.Failed, "the node runs a release that lacks compress: upgrade all nodes first")
		}
		if asked != nil && strings.Contains(asked.Error(), "schedule: unexpected property") {
			return exitcode.Errorf(exitcode.Failed, "the node runs a release that lacks schedule: upgrade all nodes first")
		}
		if asked != nil && *ships && strings.Contains(asked.Error(), ": unexpected property") {
			return exitcode.Errorf(exitcode.Failed, "the node runs a release that lacks --ship: upgrade all nodes first")
		}
		if plan.Pipeline == "" {
			return asked
		}
		switch err := client.print(plan, planText(plan)); {
		case err != nil:
			return err
		case plan.Unsafe:
			return exitcode.Errorf(exitcode.Config, "%s", plan.Refused)
		case plan.Refused != "":
			return exitcode.Errorf(exitcode.Failed, "%s", plan.Refused)
		}
		return asked
	})
	return cmd
}

// remembers reports whether a role of the file has remember.
func remembers(f *pipefile.File) bool {
	for _, r := range f.Roles {
		if r.Remember != nil {
			return true
		}
	}
	return false
}
