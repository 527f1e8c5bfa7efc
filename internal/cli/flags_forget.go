package cli

import (
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/node/api"
)

// addForgetFlag adds --forget to the subcommand "run", "up" or "apply". A role with `remember` caches the responses of its
// program or endpoint, and --forget ROLE deletes that cache before the pipeline starts. The messages and the API call those
// responses answers.
func addForgetFlag(flags *pflag.FlagSet, roles *[]string) {
	flags.StringSliceVar(roles, "forget", nil, "first delete the stored responses of `ROLE`; may be repeated; no environment variable sets this flag")
	// Most flags can also be set by an environment variable. This annotation prevents that, and its text is the reason: every
	// run would clear the cache, and repeat calls that may cost money.
	flags.Lookup("forget").Annotations = map[string][]string{noEnvAnnotation: {"a variable would make every run pay again"}}
}

// checkForgetFlag rejects --forget for a role that cannot have cached responses. The role need not set `remember`,
// since it may still have responses from a time when it did.
func checkForgetFlag(f *pipefile.File, roles []string) error {
	p := plan.New(f, plan.RunMode{})
	for _, role := range roles {
		switch p.Kind(role) {
		case plan.KindProgram, plan.KindEndpoint:
		case "":
			return exitcode.Errorf(exitcode.Usage, "--forget: the pipeline has no role %q", role)
		default:
			return exitcode.Errorf(exitcode.Usage, "--forget: role %s stores no responses: name a role with remember", role)
		}
	}
	return nil
}

// addKeepFlag adds --keep to the subcommand "run", "up" or "plan".
func addKeepFlag(flags *pflag.FlagSet, roles *[]string) {
	flags.StringSliceVar(roles, "keep", nil,
		"keep using the responses that `ROLE` stored before its last edit; may be repeated; no environment variable sets this flag")
	flags.Lookup("keep").Annotations = map[string][]string{noEnvAnnotation: {"a variable would hide every later edit"}}
}

// checkKeepFlag rejects --keep for a role that would use no stored responses.
func checkKeepFlag(f *pipefile.File, keep, forget []string) error {
	for _, role := range keep {
		switch r, exists := f.Roles[role]; {
		case !exists:
			return exitcode.Errorf(exitcode.Usage, "--keep: the pipeline has no role %q", role)
		case r.Remember == nil:
			return exitcode.Errorf(exitcode.Usage, "--keep: role %s stores no responses: name a role with remember", role)
		case slices.Contains(forget, role):
			return exitcode.Errorf(exitcode.Usage, "--keep and --forget both name role %s: remove one of them", role)
		}
	}
	return nil
}

// warnOfUntrackedFiles names the files whose edits a cluster's response cache does not notice.
func warnOfUntrackedFiles(cmd *cobra.Command, f *pipefile.File) {
	p := plan.New(f, plan.RunMode{})
	for _, role := range p.Roles() {
		if warning := rerun.UntrackedFilesWarning(p, role); warning != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), "weir: warning:", terminal.Sanitize(warning))
		}
	}
}

// clearResponseCaches has the cluster delete the cached responses of roles. "weir apply" calls it before it changes the
// pipeline.
func clearResponseCaches(cmd *cobra.Command, addr string, f *pipefile.File, roles []string) error {
	for _, role := range roles {
		// The role's fingerprint is a hash of what determines its responses, such as its program. The API calls it "decider". It
		// lets the nodes also delete responses that were cached under an earlier name of the role.
		fingerprint := f.RoleFingerprint(role).Digest
		query := url.Values{"role": {role}, "decider": {hex.EncodeToString(fingerprint[:])}}
		route := api.Path("DELETE /v1/pipelines/%s/answers", f.Pipeline.Name) + "?" + query.Encode()
		if err := callNode(cmd.Context(), addr, route, nil, new(struct{})); err != nil {
			return err
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "weir: deleted the stored responses of role %s\n", role)
	}
	return nil
}
