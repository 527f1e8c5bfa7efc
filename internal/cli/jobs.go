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
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// defaultJobListLimit is the default of "weir jobs --limit". That many rows fill a few screens.
const defaultJobListLimit = 50

// jobStates lists the values that --state accepts.
var jobStates = []string{"scheduled", "accepted", api.JobRunning, "done", "failed", "timed out", "cancelled"}

// newJobsCommand returns "weir jobs", which lists jobs, and whose subcommands act on individual ones. A job is a JSON
// document that was submitted to a pipeline, and that the cluster tracks until it has a result.
func newJobsCommand() *cobra.Command {
	cmd := newJobsListCommand("jobs", "List, show, await, retry and cancel jobs")
	cmd.AddCommand(newJobsListCommand("list", "List jobs, as weir jobs does"))
	for _, action := range jobActions {
		cmd.AddCommand(action.newCommand())
	}
	return cmd
}

// newJobsListCommand returns a command that lists jobs. It serves as both "weir jobs" and "weir jobs list".
func newJobsListCommand(name, summary string) *cobra.Command {
	var filter api.PickJobs // selects the jobs to list
	cmd := &cobra.Command{
		Use:   name + " [PIPELINE]",
		Short: summary,
		Long: `jobs lists submitted jobs, newest first. The cluster keeps all unfinished jobs and the most recent finished ones.
Name a job by its id, or as PIPELINE/ID.`,
		Example:           "  weir jobs pages --state failed\n  weir jobs retry h3xv5",
		Args:              optionalTargetArg,
		ValidArgsFunction: newNameCompleter(pipelineNames),
	}
	client := newNodeClient(cmd, "print JSON") // also adds the flags --addr and --json; the string is the help for --json
	cmd.Flags().StringVar(&filter.State, "state", "", "only those in this `STATE`: "+strings.Join(jobStates, ", "))
	setFlagCompletions(cmd, "state", jobStates...)
	cmd.Flags().IntVar(&filter.Limit, "limit", defaultJobListLimit, "show at most `NUMBER`")
	cmd.Flags().StringVar(&filter.After, "after", "", "show the page after this `CURSOR`, which the previous page printed")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if filter.State != "" && !slices.Contains(jobStates, filter.State) {
			return exitcode.Errorf(exitcode.Usage, "--state %s: choose %s", filter.State, strings.Join(jobStates, ", "))
		}
		filter.Pipeline = strings.Join(args, "")
		var list api.Jobs
		if err := client.call(jobListRoute(filter), nil, &list); err != nil {
			return err
		}
		// Silent lists the nodes that did not respond. Only a node knows which jobs it is running, so those cannot be shown as
		// running.
		warnUnresponsiveNodes(cmd.ErrOrStderr(), list.Silent, "a job that runs there is listed as accepted")
		fetchFailureReasons(cmd.Context(), client.addr, list.Jobs)
		return client.printResponse(list, formatJobList(list))
	})
	return cmd
}

// A jobAction describes a subcommand of "weir jobs" that sends one request for each job on its command line.
type jobAction struct {
	name, summary, route string               // route is the API's method and path, with a %s for the job's ID
	appliesTo            func(api.Job) bool   // selects the jobs that shell completion offers; nil means all
	format               func(api.Job) string // returns the text to print; nil means wait for the job and print its result
}

var jobActions = []jobAction{
	{"show", "Show the document of jobs, and their result or failure", "GET /v1/jobs/%s", nil, formatJob},
	{"wait", "Wait until jobs have finished, and print their results", "GET /v1/jobs/%s", isUnfinished, nil},
	{"retry", "Run finished jobs again, or scheduled ones now", "POST /v1/jobs/%s/retry", canRetry,
		func(j api.Job) string { return fmt.Sprintf("%s starts attempt %d", j.ID, j.Attempt) }},
	{"cancel", "Cancel jobs, and discard their output", "DELETE /v1/jobs/%s", isUnfinished,
		func(j api.Job) string { return j.ID + " is cancelled" }},
}

func canRetry(j api.Job) bool { return j.Ended() || j.State == "scheduled" }

func isUnfinished(j api.Job) bool { return !j.Ended() }

// applyToJob performs the action on the named job and prints the outcome.
func (a jobAction) applyToJob(cmd *cobra.Command, addr, name string, asJSON bool) error {
	job, err := callJobRoute(cmd.Context(), addr, a.route, name)
	switch {
	case err != nil:
		return err
	case a.format == nil:
		return awaitAndPrintResult(cmd, &jobClient{addr: addr}, job, asJSON)
	}
	return printJob(cmd.OutOrStdout(), job, a.format(job), asJSON)
}

// newCommand returns the subcommand for the action. The subcommand continues after a job fails, and reports all errors
// at the end.
func (a jobAction) newCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     a.name + " ID...",
		Short:   a.summary,
		Example: "  weir jobs " + a.name + " h3xv5",
		Args:    argsBetween(1, math.MaxInt, "ids of jobs: weir jobs lists them"),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (ids []string, _ cobra.ShellCompDirective) {
			ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
			defer cancel()
			var list api.Jobs // stays empty if no node responds
			_ = callNode(ctx, cmd.Flag("addr").Value.String(), jobListRoute(api.PickJobs{Limit: defaultJobListLimit}), nil, &list)
			for _, job := range list.Jobs {
				if !slices.Contains(args, job.ID) && (a.appliesTo == nil || a.appliesTo(job)) {
					ids = append(ids, job.ID)
				}
			}
			return ids, cobra.ShellCompDirectiveNoFileComp
		},
	}
	client := newNodeClient(cmd, "print each job as a line of JSON")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		var errs []error
		for _, id := range args {
			errs = append(errs, a.applyToJob(cmd, client.addr, id, client.asJSON))
		}
		return errors.Join(errs...)
	})
	// The actions retry and cancel can also apply to all jobs in a given --state.
	if bulk, ok := bulkJobActions[a.name]; ok {
		bulk.addStateFlag(cmd, client)
	}
	return cmd
}

// jobListRoute returns the API route that lists the jobs that match filter.
func jobListRoute(filter api.PickJobs) string {
	return "GET /v1/jobs" + encodeQuery(map[string]string{"pipeline": filter.Pipeline, "state": filter.State,
		"limit": strconv.Itoa(filter.Limit), "after": filter.After})
}

// fetchFailureReasons fills in the failure reasons of jobs, with one request for each failed job. A reason may quote the
// job's data, and anyone may list jobs, so lists omit the reasons. A caller without permission to read data gets none.
func fetchFailureReasons(ctx context.Context, addr string, jobs []api.Job) {
	client := &jobClient{addr: addr}
	for _, j := range jobs {
		if j.Failure == nil {
			continue
		}
		var full api.Job
		if client.call(ctx, api.Path("GET /v1/jobs/%s?pipeline=%s", j.ID, j.Pipeline), nil, &full) != nil {
			return // Either access is denied, or the cluster has since discarded this job, and with it all older ones.
		}
		if full.Failure != nil {
			j.Failure.Reason = full.Failure.Reason
		}
	}
}

// formatJobState returns the job's state, with a remark if the job produced a result although a branch of a fork failed.
func formatJobState(j api.Job) string {
	if j.Partial {
		return j.State + " (partial)"
	}
	return j.State
}

// callJobRoute requests route for the job that name identifies, as ID or PIPELINE/ID, and returns the job. route has a
// %s for the ID.
func callJobRoute(ctx context.Context, addr, route, name string) (job api.Job, err error) {
	pipeline, id := splitQualifiedName(name)
	err = callNode(ctx, addr, api.Path(route, id)+encodeQuery(map[string]string{"pipeline": pipeline}), nil, &job)
	return job, err
}

// formatJobList formats list as a table, followed by a hint about the next page if there is one.
func formatJobList(list api.Jobs) string {
	t := terminal.NewTable("ID", "PIPELINE", "STATE", ">ATTEMPT", "SUBMITTED", ">TOOK", "REASON") // ">" right-aligns a column.
	for _, j := range list.Jobs {
		took := ""
		if j.Ended() {
			// AtMS is the time for which a delayed job was scheduled. The wait until then does not count.
			took = formatMicros(max(0, j.EndedMS-max(j.AcceptedMS, j.AtMS)) * 1000)
		}
		t.AddRow(j.ID, j.Pipeline, formatJobState(j), strconv.Itoa(j.Attempt), formatUnixMilli(j.AcceptedMS), took,
			truncateToLine(cmp.Or(jobFailureReason(j), formatDueTimeAndPriority(j)), maxReasonWidth))
	}
	if list.Next != "" {
		return formatTable(t, "jobs") + fmt.Sprintf("and %s more: --after %s shows the next page\n", formatCount(uint64(list.More)), list.Next)
	}
	return formatTable(t, "jobs") + formatOmittedRows(len(list.Jobs), list.More, "name a pipeline or a --state")
}

// formatDueTimeAndPriority returns the due time and the priority of an unfinished job, or "" if it has neither.
func formatDueTimeAndPriority(j api.Job) string {
	var parts []string
	if j.State == "scheduled" {
		parts = append(parts, "due "+formatUnixMilli(j.AtMS))
	}
	if j.Priority != 0 && !j.Ended() {
		parts = append(parts, fmt.Sprint("priority ", j.Priority))
	}
	return strings.Join(parts, ", ")
}

// formatJob formats the details of one job.
func formatJob(j api.Job) string {
	b := new(strings.Builder)
	row := func(name, value string) { fmt.Fprintf(b, "%-9s %s\n", name, value) }
	row("id", j.ID)
	row("pipeline", j.Pipeline)
	row("state", fmt.Sprintf("%s, attempt %d", formatJobState(j), j.Attempt))
	row("submitted", formatUnixMilli(j.AcceptedMS))
	if j.AtMS != 0 {
		row("due", formatUnixMilli(j.AtMS))
	}
	if j.Priority != 0 {
		row("priority", strconv.Itoa(j.Priority))
	}
	if j.Ended() {
		row("ended", formatUnixMilli(j.EndedMS))
	}
	for _, s := range j.Running {
		row("now in", fmt.Sprintf("%s on %s, for %s", s.Role, s.Node, formatMicros(s.TookMS*1000)))
	}
	if j.Callback != "" {
		row("callback", j.Callback+": "+cmp.Or(j.Called, "not called yet")) // Called is the callback's outcome.
	}
	row("document", string(j.Doc))
	if j.Result != nil {
		row("result", string(j.Result))
	}
	if len(j.Steps) > 0 { // Steps lists the roles that have processed the job.
		b.WriteString("steps\n")
		t := terminal.NewTable("ROLE", "NODE", "STARTED", ">TOOK")
		for _, s := range j.Steps {
			t.AddRow(s.Role, s.Node, formatUnixMilli(s.StartMS), strconv.FormatInt(s.TookMS, 10)+" ms")
		}
		t.Render(b, "  ")
	}
	if f := j.Failure; f != nil {
		if f.Role != "" {
			row("failed in", fmt.Sprintf("role %s on %s, after %s", f.Role, cmp.Or(f.Node, "a node"), formatPlural(uint64(f.Attempts), "attempt")))
		}
		if len(j.Skipped) > 0 {
			row("skipped", strings.Join(j.Skipped, ", "))
		}
		fmt.Fprintf(b, "reason\n%s", indentLines(f.Reason))
		if f.Stderr != "" {
			fmt.Fprintf(b, "stderr\n%s", indentLines(f.Stderr))
		}
	}
	return strings.TrimSuffix(b.String(), "\n")
}
