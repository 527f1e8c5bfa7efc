package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/session"
	"weir/node/api"
)

// resetPipeline implements "weir apply --from-start". It erases what the cluster has stored about a pipeline, so that
// apply can then create the pipeline anew:
//
//  1. Check, without changing anything, that the nodes are able to reset their taps and sinks, and get the verdict.
//  2. Emit the open windows whose input cannot be read again. Then remove the pipeline, abandoning its records in flight.
//  3. Have the nodes discard the output files and read offsets of those taps and sinks.
//  4. Drop the dead letters whose input will be read again.
func resetPipeline(cmd *cobra.Command, addr string, f *pipefile.File, request rerun.Request) error {
	ctx, name, p := cmd.Context(), f.Pipeline.Name, plan.New(f, plan.RunMode{})
	report := func(msg string) { fmt.Fprintln(cmd.ErrOrStderr(), "weir:", terminal.Sanitize(msg)) }
	nodeAddr, err := resolveNodeAddr(ctx, addr)
	if err != nil {
		return err
	}
	// Step 1: only check.
	verdict, err := decideReset(ctx, nodeAddr, p, request)
	if err != nil {
		return err
	}
	if verdict.Outcome == rerun.Reject {
		return session.RejectionError("", verdict)
	}
	for _, note := range verdict.NoteTexts() {
		report(note)
	}
	// Step 2: flush and remove the pipeline.
	if len(verdict.Flush) > 0 {
		route := api.Path("POST /v1/pipelines/%s/flush?roles=%s", name, strings.Join(verdict.Flush, ","))
		_, err := lastStreamedValue[api.Quiescence](ctx, nodeAddr, route, nil)
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := session.CheckFlush(verdict, err, "fix that", report); err != nil {
			return err
		}
	}
	st, err := api.Get(ctx, nodeAddr)
	if err == nil && findPipeline(st, name).State != "" { // An empty state means that the pipeline does not exist.
		_, err = removePipeline(cmd, nodeAddr, api.Remove{Name: name, Abandon: true})
	}
	if err != nil {
		return err
	}
	var dropped api.Dropped
	var kept api.Letters
	// Steps 3 and 4. Dead letters are retained if some input cannot be read again, since they may be its only copy.
	keepLetters := verdict.KeepsAllDeadLetters(p)
	resetResp, err := postReset(ctx, nodeAddr, p, resetBody{Keep: verdict.KeepOutput, Replaced: verdict.Replaced})
	if err == nil && !keepLetters {
		all, newer := encodeFilterQuery(api.Pick{Name: name}), ""
		if verdict.LettersKeptMS != 0 {
			newer = fmt.Sprint("&kept_until_ms=", verdict.LettersKeptMS)
		}
		if err = api.Do(ctx, nodeAddr, "DELETE /v1/dead"+all+newer, nil, &dropped); err == nil && newer != "" {
			err = api.Do(ctx, nodeAddr, "GET /v1/dead"+all, nil, &kept)
		}
		// The cluster knows the name of a removed pipeline only from its dead letters, so a 404 means that there are none.
		if httpStatusOf(err) == http.StatusNotFound {
			err = nil
		}
	}
	// Print what the nodes have reset, and a message for each sink whose output cannot be undone, such as rows in a table.
	for _, msg := range slices.Concat(resetResp.Said, rerun.IrreversibleOutputs(p)) {
		report(msg)
	}
	if err != nil {
		return fmt.Errorf("%w; pipeline %s was removed: when that is fixed, apply it with --from-start again", err, name)
	}
	if dropped.Letters+len(kept.Letters) > 0 || keepLetters {
		report(rerun.DeadLetterNotice(dropped.Letters, len(kept.Letters)+kept.More, keepLetters))
	}
	// The nodes in dropped.Silent did not respond, so they may still have dead letters.
	warnUnresponsiveNodes(cmd.ErrOrStderr(), dropped.Silent, "dead letters stored there were not dropped, and must not be replayed")
	return nil
}

// previewReset implements "weir plan --from-start" for a cluster.
func previewReset(cmd *cobra.Command, addr string, f *pipefile.File, request rerun.Request) error {
	nodeAddr, err := resolveNodeAddr(cmd.Context(), addr)
	if err != nil {
		return err
	}
	verdict, err := decideReset(cmd.Context(), nodeAddr, plan.New(f, plan.RunMode{}), request)
	if err != nil {
		return err
	}
	return printVerdict(cmd, f.Pipeline.Name, "", verdict)
}

// decideReset returns the cluster's verdict on --from-start, or an error if a node cannot reset its tap or sink.
func decideReset(ctx context.Context, nodeAddr string, p *plan.Plan, request rerun.Request) (rerun.Verdict, error) {
	basis, _ := json.Marshal(rerun.FingerprintOf(p)) // Unlike Encode, this has no size limit. It cannot fail.
	response, err := postReset(ctx, nodeAddr, p, resetBody{Check: true, Programs: session.NewRevision(p.File()).Programs,
		Basis: string(basis), AllowDuplicates: request.AllowDuplicates, AllowPartial: request.AllowPartial})
	switch {
	case err != nil:
		return rerun.Verdict{}, err
	case response.Refused != "":
		return rerun.Verdict{Outcome: rerun.Reject, Request: request, Rejection: rerun.Quote(response.Refused)}, nil
	}
	var notes []*rerun.Reason
	for _, text := range response.Said {
		notes = append(notes, rerun.Quote(text))
	}
	return rerun.Verdict{
		Outcome: rerun.StartOver, Request: request, Notes: notes, KeepOutput: response.Keep, Flush: response.Flush, MustFlush: response.MustFlush,
		LettersKeptMS: response.KeptUntilMS, Replaced: response.Replaced,
	}, nil
}

// resetBody and resetResponse are the messages of the API's operation "forget". node/internal/admin documents their fields.
type (
	resetBody struct {
		Roles           []string          `json:"roles"`
		Check           bool              `json:"check"`
		Programs        map[string]string `json:"programs,omitempty"`
		Basis           string            `json:"basis,omitempty"`
		AllowDuplicates bool              `json:"allow_duplicates,omitempty"`
		AllowPartial    bool              `json:"allow_partial,omitempty"`
		Keep            []string          `json:"keep,omitempty"`

		Replaced []rerun.ReplacedInput `json:"replaced,omitempty"`
	}
	resetResponse struct {
		Said, Keep, Flush []string
		MustFlush         bool  `json:"must_flush"`
		KeptUntilMS       int64 `json:"kept_until_ms"`
		Refused           string
		Replaced          []rerun.ReplacedInput
	}
)

// postReset sends the request for all taps and sinks of p.
func postReset(ctx context.Context, nodeAddr string, p *plan.Plan, body resetBody) (response resetResponse, err error) {
	body.Roles = slices.DeleteFunc(p.Roles(), func(role string) bool { return p.Kind(role) != plan.KindTap && p.Kind(role) != plan.KindSink })
	err = api.Do(ctx, nodeAddr, api.Path("POST /v1/pipelines/%s/forget", p.File().Pipeline.Name), body, &response)
	return response, err
}
