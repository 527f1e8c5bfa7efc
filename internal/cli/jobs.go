package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

// jobsShown is how many jobs a list has unless told: a few screens.
const jobsShown = 50

// jobStates are the states of a job.
var jobStates = []string{"scheduled", "accepted", api.JobRunning, "done", "failed", "timed out", "cancelled"}

func newJobs() *cobra.Command {
	cmd := newJobsList("jobs", "List, show, await, retry and cancel jobs")
	cmd.AddCommand(newJobsList("list", "List jobs, as weir jobs does"))
	for _, v := range jobVerbs {
		cmd.AddCommand(v.command())
	}
	return cmd
}

func newJobsList(name, short string) *cobra.Command {
	var pick api.PickJobs
	cmd := &cobra.Command{
		Use:   name + " [PIPELINE]",
		Short: short,
		Long: `jobs lists submitted jobs, newest first. The cluster keeps all unfinished jobs and the most recent finished ones.
Name a job by its id, or as PIPELINE/ID.`,
		Example:           "  weir jobs pages --state failed\n  weir jobs retry h3xv5",
		Args:              atMostOne,
		ValidArgsFunction: completeNames(pipelineNames),
	}
	client := newClient(cmd, "print JSON")
	cmd.Flags().StringVar(&pick.State, "state", "", "only those in this `STATE`: "+strings.Join(jobStates, ", "))
	completeFlag(cmd, "state", jobStates...)
	cmd.Flags().IntVar(&pick.Limit, "limit", jobsShown, "show at most `NUMBER`")
	cmd.Flags().StringVar(&pick.After, "after", "", "show the page after this `CURSOR`, which the previous page gave")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if pick.State != "" && !slices.Contains(jobStates, pick.State) {
			return exitcode.Errorf(exitcode.Usage, "--state %s: choose %s", pick.State, strings.Join(jobStates, ", "))
		}
		pick.Pipeline = strings.Join(args, "")
		var list api.Jobs
		if err := client.call(listJobs(pick), nil, &list); err != nil {
			return explainOlder(err, "pages and scheduled jobs")
		}
		tellSilent(cmd.ErrOrStderr(), list.Silent, "a job that runs there is listed as accepted")
		addReasons(cmd.Context(), client.addr, list.Jobs)
		return client.print(list, jobsText(list))
	})
	return cmd
}

// jobVerb is a verb that makes a call for each job that is named.
type jobVerb struct {
	name, short, route string
	fits               func(api.Job) bool   // the jobs whose ids are completed; nil = all
	text               func(api.Job) string // what the verb prints; nil = it waits for the result
}

var jobVerbs = []jobVerb{
	{"show", "Show the document of jobs, and their result or failure", "GET /v1/jobs/%s", nil, jobText},
	{"wait", "Wait until jobs have ended, and print their results", "GET /v1/jobs/%s", isOpen, nil},
	{"retry", "Run ended jobs again, or scheduled ones now", "POST /v1/jobs/%s/retry", canRetry,
		func(j api.Job) string { return fmt.Sprintf("%s begins attempt %d", j.ID, j.Attempt) }},
	{"cancel", "Cancel jobs, and discard their output", "DELETE /v1/jobs/%s", isOpen,
		func(j api.Job) string { return j.ID + " is cancelled" }},
}

func canRetry(j api.Job) bool { return j.Ended() || j.State == "scheduled" }

func isOpen(j api.Job) bool { return !j.Ended() }

// do does the verb for one job.
func (v jobVerb) do(cmd *cobra.Command, addr, name string, asJSON bool) error {
	job, err := askJob(cmd.Context(), addr, v.route, name)
	switch {
	case err != nil:
		return err
	case v.text == nil:
		return writeEnd(cmd, &jobNode{addr: addr}, job, asJSON)
	}
	return writeOutcome(cmd.OutOrStdout(), job, v.text(job), asJSON)
}

// command returns the command of the verb, which tells the errors of all jobs.
func (v jobVerb) command() *cobra.Command {
	cmd := &cobra.Command{
		Use:     v.name + " ID...",
		Short:   v.short,
		Example: "  weir jobs " + v.name + " h3xv5",
		Args:    takes(1, math.MaxInt, "ids of jobs: weir jobs lists them"),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (ids []string, _ cobra.ShellCompDirective) {
			ctx, cancel := context.WithTimeout(cmd.Context(), completeWait)
			defer cancel()
			var list api.Jobs // none where no node answers
			_ = call(ctx, cmd.Flag("addr").Value.String(), listJobs(api.PickJobs{Limit: jobsShown}), nil, &list)
			for _, job := range list.Jobs {
				if !slices.Contains(args, job.ID) && (v.fits == nil || v.fits(job)) {
					ids = append(ids, job.ID)
				}
			}
			return ids, cobra.ShellCompDirectiveNoFileComp
		},
	}
	client := newClient(cmd, "print each job as a line of JSON")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		var errs []error
		for _, id := range args {
			errs = append(errs, v.do(cmd, client.addr, id, client.json))
		}
		return errors.Join(errs...)
	})
	if bulk, has := bulkVerbs[v.name]; has {
		bulk.extend(cmd, client)
	}
	return cmd
}

// listJobs is the route of a list.
func listJobs(p api.PickJobs) string {
	return "GET /v1/jobs" + query(map[string]string{"pipeline": p.Pipeline, "state": p.State, "limit": strconv.Itoa(p.Limit), "after": p.After})
}

// addReasons asks for the reasons of the failures, which a list does not have. A caller who may not read jobs gets none.
func addReasons(ctx context.Context, addr string, jobs []api.Job) {
	node := &jobNode{addr: addr}
	for _, j := range jobs {
		if j.Failure == nil {
			continue
		}
		var whole api.Job
		if node.call(ctx, api.Path("GET /v1/jobs/%s?pipeline=%s", j.ID, j.Pipeline), nil, &whole) != nil {
			return // or the history has dropped the job, and the older ones too
		}
		if whole.Failure != nil {
			j.Failure.Reason = whole.Failure.Reason
		}
	}
}

// jobState returns the state of a job for a person.
func jobState(j api.Job) string {
	if j.Partial {
		return j.State + " (partial)"
	}
	return j.State
}

// askJob asks for what a route does with a job, named ID or PIPELINE/ID. It returns the job.
func askJob(ctx context.Context, addr, route, name string) (job api.Job, err error) {
	pipeline, id := splitName(name)
	err = call(ctx, addr, api.Path(route, id)+query(map[string]string{"pipeline": pipeline}), nil, &job)
	return job, err
}

// jobsText shows a list to a person.
func jobsText(list api.Jobs) string {
	t := terminal.NewTable("ID", "PIPELINE", "STATE", ">ATTEMPT", "SUBMITTED", ">TOOK", "REASON")
	for _, j := range list.Jobs {
		took := ""
		if j.Ended() {
			took = micros(max(0, j.EndedMS-max(j.AcceptedMS, j.AtMS)) * 1000)
		}
		t.AddRow(j.ID, j.Pipeline, jobState(j), strconv.Itoa(j.Attempt), when(j.AcceptedMS), took, oneLine(cmp.Or(reasonOf(j), waitText(j)), reasonShown))
	}
	if list.Next != "" {
		return listText(t, "jobs") + fmt.Sprintf("and %s more: --after %s shows the next page\n", count(uint64(list.More)), list.Next)
	}
	return listText(t, "jobs") + moreText(len(list.Jobs), list.More, "name a pipeline or a --state")
}

// waitText returns the time and the priority of a job that waits, if it has any.
func waitText(j api.Job) string {
	var parts []string
	if j.State == "scheduled" {
		parts = append(parts, "due "+when(j.AtMS))
	}
	if j.Priority != 0 && !j.Ended() {
		parts = append(parts, fmt.Sprint("priority ", j.Priority))
	}
	return strings.Join(parts, ", ")
}

// jobText shows one job to a person.
func jobText(j api.Job) string {
	b := new(strings.Builder)
	row := func(name, value string) { fmt.Fprintf(b, "%-9s %s\n", name, value) }
	row("id", j.ID)
	row("pipeline", j.Pipeline)
	row("state", fmt.Sprintf("%s, attempt %d", jobState(j), j.Attempt))
	row("submitted", when(j.AcceptedMS))
	if j.AtMS != 0 {
		row("due", when(j.AtMS))
	}
	if j.Priority != 0 {
		row("priority", strconv.Itoa(j.Priority))
	}
	if j.Ended() {
		row("ended", when(j.EndedMS))
	}
	for _, s := range j.Running {
		row("now in", fmt.Sprintf("%s on %s, for %s", s.Role, s.Node, micros(s.TookMS*1000)))
	}
	if j.Callback != "" {
		row("callback", j.Callback+": "+cmp.Or(j.Called, "not called yet"))
	}
	row("document", string(j.Doc))
	if j.Result != nil {
		row("result", string(j.Result))
	}
	if len(j.Steps) > 0 {
		b.WriteString("steps\n")
		t := terminal.NewTable("ROLE", "NODE", "STARTED", ">TOOK")
		for _, s := range j.Steps {
			t.AddRow(s.Role, s.Node, when(s.StartMS), strconv.FormatInt(s.TookMS, 10)+" ms")
		}
		t.Render(b, "  ")
	}
	if f := j.Failure; f != nil {
		if f.Role != "" {
			row("failed in", fmt.Sprintf("role %s on %s, after %s", f.Role, cmp.Or(f.Node, "a node"), plural(uint64(f.Attempts), "attempt")))
		}
		if len(j.Skipped) > 0 {
			row("skipped", strings.Join(j.Skipped, ", "))
		}
		fmt.Fprintf(b, "reason\n%s", indented(f.Reason))
		if f.Stderr != "" {
			fmt.Fprintf(b, "stderr\n%s", indented(f.Stderr))
		}
	}
	return strings.TrimSuffix(b.String(), "\n")
}
