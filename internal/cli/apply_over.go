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

// startOver is what --from-start does before apply creates the pipeline: it removes the pipeline, has the nodes forget their files
// and offsets, and drops the dead letters if their lines come again.
func startOver(cmd *cobra.Command, addr string, f *pipefile.File) error {
	ctx, name, p := cmd.Context(), f.Pipeline.Name, plan.New(f, plan.RunMode{})
	say := func(sentence string) { fmt.Fprintln(cmd.ErrOrStderr(), "weir:", terminal.Sanitize(sentence)) }
	at, err := nodeAt(ctx, addr)
	if err != nil {
		return err
	}
	var forgotten struct{ Said []string }
	forget := func(check bool) error {
		ends := slices.DeleteFunc(p.Roles(), func(role string) bool { return p.Kind(role) != plan.KindTap && p.Kind(role) != plan.KindSink })
		body := struct {
			Roles    []string          `json:"roles"`
			Check    bool              `json:"check"`
			Programs map[string]string `json:"programs"`
		}{ends, check, session.NewRevision(f).Programs}
		return api.Do(ctx, at, api.Path("POST /v1/pipelines/%s/forget", name), body, &forgotten)
	}
	if err := forget(true); err != nil {
		return lacking(err, "start over")
	}
	st, err := api.Get(ctx, at)
	if err == nil && pipelineOf(st, name).State != "" {
		_, err = remove(cmd, at, api.Remove{Name: name, Abandon: true})
	}
	if err != nil {
		return err
	}
	var dropped api.Dropped
	if err = forget(false); err == nil && !p.RetainsDeadLetters() {
		err = api.Do(ctx, at, "DELETE /v1/dead"+pickQuery(api.Pick{Name: name}), nil, &dropped)
		if statusOf(err) == http.StatusNotFound { // Only its dead letters would know the name by now.
			err = nil
		}
	}
	for _, sentence := range slices.Concat(forgotten.Said, p.IrreversibleOutputs()) {
		say(sentence)
	}
	if err != nil {
		return fmt.Errorf("%w; pipeline %s is removed: when that is mended, apply it with --from-start again", err, name)
	}
	if dropped.Letters > 0 || p.RetainsDeadLetters() {
		say(p.DeadLetterNotice(dropped.Letters))
	}
	tellSilent(cmd.ErrOrStderr(), dropped.Silent, "dead letters that are kept there are not dropped, and must not be replayed")
	return nil
}
