package cli

import (
	"encoding/hex"
	"fmt"
	"net/url"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/api"
)

// addForget adds the flag of run, up and apply.
func addForget(flags *pflag.FlagSet, roles *[]string) {
	flags.StringSliceVar(roles, "forget", nil, "first drop the answers that `ROLE` has remembered; may be repeated; no environment variable sets this flag")
	flags.Lookup("forget").Annotations = map[string][]string{noVariable: {"a variable would make every run pay again"}}
}

// checkForget refuses --forget for a role that cannot have answers. One that no longer has remember may still have some.
func checkForget(f *pipefile.File, roles []string) error {
	p := plan.New(f, plan.RunMode{})
	for _, role := range roles {
		switch p.Kind(role) {
		case plan.KindProgram, plan.KindEndpoint:
		case "":
			return exitcode.Errorf(exitcode.Usage, "--forget: the pipeline has no role %q", role)
		default:
			return exitcode.Errorf(exitcode.Usage, "--forget: role %s has no answers: only a program or an endpoint with remember has", role)
		}
	}
	return nil
}

// forgetAnswers is what --forget does before apply changes the pipeline.
func forgetAnswers(cmd *cobra.Command, addr string, f *pipefile.File, roles []string) error {
	for _, role := range roles {
		decider := f.RoleFingerprint(role).Digest
		query := url.Values{"role": {role}, "decider": {hex.EncodeToString(decider[:])}}
		route := api.Path("DELETE /v1/pipelines/%s/answers", f.Pipeline.Name) + "?" + query.Encode()
		if err := call(cmd.Context(), addr, route, nil, new(struct{})); err != nil {
			return lacking(err, "remember answers")
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "weir: the answers of role %s are forgotten\n", role)
	}
	return nil
}
