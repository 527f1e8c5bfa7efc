package cli

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/session"
	"weir/node/api"
)

// resetPipeline implements "weir apply --from-start". It erases what the cluster has stored about a pipeline, so that
// apply can then create the pipeline anew:
//
//  1. Check, without changing anything, that the nodes are able to reset their taps and sinks.
//  2. Remove the pipeline, abandoning its records in flight.
//  3. Have the nodes discard the output files and read offsets of those taps and sinks.
//  4. Drop the dead letters, if the input that caused them will be read again.
func resetPipeline(cmd *cobra.Command, addr string, f *pipefile.File) error {
	ctx, name, p := cmd.Context(), f.Pipeline.Name, plan.New(f, plan.RunMode{})
	report := func(msg string) { fmt.Fprintln(cmd.ErrOrStderr(), "weir:", terminal.Sanitize(msg)) }
	nodeAddr, err := resolveNodeAddr(ctx, addr)
	if err != nil {
		return err
	}
	var resetResp struct{ Said []string } // the nodes' messages for the user
	// resetConnectors asks the nodes to reset the taps and sinks, or only to check that they can. The API calls this
	// operation "forget".
	resetConnectors := func(checkOnly bool) error {
		connectorRoles := slices.DeleteFunc(p.Roles(), func(role string) bool { return p.Kind(role) != plan.KindTap && p.Kind(role) != plan.KindSink })
		body := struct {
			Roles    []string          `json:"roles"`
			Check    bool              `json:"check"`
			Programs map[string]string `json:"programs"` // a hash of each role's definition, to detect a node that runs a different tap or sink
		}{connectorRoles, checkOnly, session.NewRevision(f).Programs}
		return api.Do(ctx, nodeAddr, api.Path("POST /v1/pipelines/%s/forget", name), body, &resetResp)
	}
	// Step 1: only check.
	if err := resetConnectors(true); err != nil {
		return explainUnknownRoute(err, "start over") // A 404 means that the node's release is too old for this operation.
	}
	// Step 2: remove the pipeline.
	st, err := api.Get(ctx, nodeAddr)
	if err == nil && findPipeline(st, name).State != "" { // An empty state means that the pipeline does not exist.
		_, err = removePipeline(cmd, nodeAddr, api.Remove{Name: name, Abandon: true})
	}
	if err != nil {
		return err
	}
	var dropped api.Dropped
	// Steps 3 and 4. Dead letters are retained if some input cannot be read again, since they may be its only copy.
	if err = resetConnectors(false); err == nil && !p.RetainsDeadLetters() {
		// api.Pick is a filter for dead letters. This one selects all those of the pipeline.
		err = api.Do(ctx, nodeAddr, "DELETE /v1/dead"+encodeFilterQuery(api.Pick{Name: name}), nil, &dropped)
		// The cluster knows the name of a removed pipeline only from its dead letters, so a 404 means that there are none.
		if httpStatusOf(err) == http.StatusNotFound {
			err = nil
		}
	}
	// Print what the nodes have reset, and a message for each sink whose output cannot be undone, such as rows in a table.
	for _, msg := range slices.Concat(resetResp.Said, p.IrreversibleOutputs()) {
		report(msg)
	}
	if err != nil {
		return fmt.Errorf("%w; pipeline %s is removed: when that is mended, apply it with --from-start again", err, name)
	}
	if dropped.Letters > 0 || p.RetainsDeadLetters() {
		report(p.DeadLetterNotice(dropped.Letters))
	}
	// The nodes in dropped.Silent did not respond, so they may still have dead letters.
	warnUnresponsiveNodes(cmd.ErrOrStderr(), dropped.Silent, "dead letters that are kept there are not dropped, and must not be replayed")
	return nil
}
