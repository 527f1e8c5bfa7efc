package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/ship"
	"weir/node/api"
)

func newPlan() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan FILE",
		Short: "Show what apply would change; exit 3 if there is a difference",
		Long: `plan shows what apply would change, and changes nothing. It also lists roles that no node serves, and programs that
differ from those in the file or beside it. It exits 0 if the cluster matches the file, 3 if it differs, and 1 if
apply would refuse the file. Give it --ship if you give that to apply.`,
		Example: "  weir plan enrich.yaml",
	}
	return revising(cmd, func(cmd *cobra.Command, addr string, r api.Revision, _ *ship.Bundle) (plan api.Plan, err error) {
		err = call(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/plan", r.Pipeline.Name), r, &plan)
		if err == nil && plan.Refused == "" && (plan.Version != plan.Next || len(plan.Changes)+len(plan.Lacks) > 0) {
			err = exit.With(exit.WouldChange, nil)
		}
		return plan, err
	})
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
	for _, lack := range plan.Lacks {
		fmt.Fprintln(b, lack)
	}
	return b.String()
}
