package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/jsonl"
	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

const (
	// jobsInFlight is how many lines of a file have a request of their own at once, as each has that is waited for.
	jobsInFlight = 512
	// linesAhead is how many lines are read ahead otherwise: the batch that is on its way, and the next one.
	linesAhead = 2 * api.BatchJobsMax
	// jobLineMax is the longest line of a file, in bytes. Spaces in a document do not count for its size.
	jobLineMax = 1 << 20
)

// submitConfig is what `submit` was asked to do.
type submitConfig struct {
	api.Submit
	addr   string
	file   string
	wait   bool
	asJSON bool
}

func newSubmit() *cobra.Command {
	var cfg submitConfig
	cmd := &cobra.Command{
		Use:   "submit PIPELINE JSON | submit PIPELINE -f FILE",
		Short: "Submit a JSON document as a job",
		Long: `submit sends a JSON document to a pipeline with tap: jobs, and prints the id of the job. The cluster stores the job,
so it survives the loss of nodes. With --wait, submit prints the result instead: a single value as it is, several as
an array, none as null. It exits 1 if the job failed, and 75 if the pipeline is full.

If a job has the --id already, submit changes nothing, and names that job's state and time on stderr. An id is
remembered for a day after its job has ended. --replace refuses a job that is running.

With -f each line of the file is a job, and the jobs keep that order. submit then waits while the pipeline is full,
and prints the ids or results in input order. With -f and --wait, --delay counts from the first line.`,
		Example: `  weir submit pages '{"url": "https://example.org"}' --wait` + "\n" +
			"  weir submit pages -f urls.jsonl --wait >results.jsonl",
		ValidArgsFunction: completeNames(pipelineNames),
	}
	flags := cmd.Flags()
	addAddr(flags, &cfg.addr)
	flags.BoolVar(&cfg.wait, "wait", false, "wait until the job has ended, and print its result")
	flags.StringVarP(&cfg.file, "file", "f", "", "submit each line of `FILE`; - is stdin")
	flags.StringVar(&cfg.ID, "id", "", "use `NAME` as the id of the job; submitting the same id twice creates one job")
	flags.BoolVar(&cfg.Replace, "replace", false, "replace the job with that --id if it waits, or run it again if it has ended")
	flags.DurationVar(&cfg.Timeout, "timeout", 0, "end the job after this `TIME` (default that of the pipeline)")
	flags.DurationVar(&cfg.Delay, "delay", 0, "do not start the job before this `TIME` has passed")
	flags.Func("at", "do not start the job before this `DATE`: 2030-01-31T03:00:00Z, or '2030-01-31 03:00' in local time", cfg.setAt)
	flags.Func("priority", "start before jobs with a lower `NUMBER`, from -1000 to 1000", cfg.setPriority)
	flags.StringVar(&cfg.Callback, "callback", "", "post the job to this `URL` when it has ended")
	flags.BoolVar(&cfg.AllowPartial, "allow-partial", false, "let merges continue without a failed branch, for a partial result")
	flags.BoolVar(&cfg.asJSON, "json", false, "print each job as a line of JSON, not its id or result")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		switch {
		case cfg.file == "" && len(args) != 2:
			return errors.New("submit takes a pipeline and a JSON document, or a pipeline and -f FILE")
		case cfg.file != "" && len(args) != 1:
			return errors.New("submit -f FILE takes a pipeline and nothing else")
		case cfg.file != "" && cfg.ID != "":
			return errors.New("--id names one job, and -f makes many")
		case cfg.Replace && cfg.ID == "":
			return errors.New("--replace needs the --id of a job")
		}
		return nil
	}
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		cfg.Pipeline = args[0]
		if cfg.file != "" {
			return cfg.submitLines(cmd)
		}
		cfg.Doc = json.RawMessage(args[1])
		node := &jobNode{addr: cfg.addr}
		job, err := cfg.submit(cmd.Context(), node.call)
		if err != nil {
			return err
		}
		if job.Existed != nil {
			fmt.Fprintln(cmd.ErrOrStderr(), "weir:", existedText(job))
		}
		if !cfg.wait {
			return writeOutcome(cmd.OutOrStdout(), job, job.ID, cfg.asJSON)
		}
		return writeEnd(cmd, node, job, cfg.asJSON)
	})
	return cmd
}

// setPriority reads the value of --priority. A leading zero does not make it octal.
func (cfg *submitConfig) setPriority(text string) (err error) {
	if cfg.Priority, err = strconv.Atoi(text); err != nil {
		return errors.New("write a whole number")
	}
	return nil
}

// setAt reads the value of --at.
func (cfg *submitConfig) setAt(text string) (err error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if cfg.At, err = time.ParseInLocation(layout, strings.Replace(text, " ", "T", 1), time.Local); err == nil {
			return nil
		}
	}
	return errors.New("write a date as 2030-01-31T03:00:00Z, or as '2030-01-31 03:00' in local time")
}

// options returns the query for the options that are set. An older node refuses those that it does not know.
func (cfg submitConfig) options() string {
	params := map[string]string{"id": cfg.ID, "timeout": cfg.Timeout.String(), "callback": cfg.Callback}
	if cfg.AllowPartial {
		params["allow_partial"] = "true"
	}
	if cfg.Replace {
		params["replace"] = "true"
	}
	if cfg.Delay != 0 {
		params["delay"] = cfg.Delay.String()
	}
	if !cfg.At.IsZero() {
		params["at"] = cfg.At.UTC().Format(time.RFC3339Nano)
	}
	if cfg.Priority != 0 {
		params["priority"] = strconv.Itoa(cfg.Priority)
	}
	return query(params)
}

// checkJob is Check, with a hint at what a bad document may be.
func checkJob(job api.Submit) error {
	err := job.Check()
	if refused, _ := errors.AsType[*api.Error](err); refused != nil && refused.Exit == exitcode.Data {
		refused.Text += jsonl.ErrorHint(job.Doc)
	}
	return err
}

// submit submits one job.
func (cfg submitConfig) submit(ctx context.Context, by jobCall) (job api.Job, err error) {
	cfg.Doc = jsonl.Trim(cfg.Doc)
	if err := checkJob(cfg.Submit); err != nil {
		return job, err
	}
	if cfg.ID == "" || cfg.RandomID {
		by = by.withRandomIDs
	}
	cfg.ID = cmp.Or(cfg.ID, api.NewJobID()) // so that it is one job, though it may be submitted again
	route := api.Path("POST /v1/pipelines/%s/jobs", cfg.Pipeline) + cfg.options()
	switch { // after any wait the node keeps the result for the next call, though the history may drop it
	case cfg.wait && cfg.file != "":
		route += "&wait=1s" // most jobs then need no second call
	case cfg.wait:
		route += "&wait=1ms" // the caller learns at once that the job is accepted
	}
	err = by(ctx, route, cfg.Doc, &job)
	if cfg.Replace && isOlder(err) {
		return job, api.NotYet.Errorf("replacing a job needs release 0.5.0 on all nodes: upgrade them first")
	}
	return job, explainOlder(err, "delays and priorities")
}

// writeEnd waits until a job has ended, and prints its result. The error says why the job has none.
func writeEnd(cmd *cobra.Command, node *jobNode, job api.Job, asJSON bool) error {
	con := terminal.NewConsole(cmd.ErrOrStderr())
	con.SetProgress(fmt.Sprintf("waiting for job %s, which goes on after Ctrl-C", job.ID))
	existed := job.Existed
	job, err := node.await(cmd.Context(), job)
	job.Existed = existed
	con.SetProgress("")
	if err != nil {
		return err
	}
	if job.Partial {
		con.PrintLine("weir: " + partialOf(job))
	}
	return cmp.Or(writeOutcome(cmd.OutOrStdout(), job, string(job.Result), asJSON), failureOf(job))
}

// writeOutcome prints a job as a line of JSON, or else a line of text; "": none.
func writeOutcome(out io.Writer, job api.Job, text string, asJSON bool) (err error) {
	if asJSON {
		return writeJSON(out, job, false)
	}
	if text != "" {
		_, err = fmt.Fprintln(out, text)
	}
	return err
}

// partialOf says why the result of a job is partial.
func partialOf(job api.Job) string {
	return fmt.Sprintf("the result of job %s is partial: %s", job.ID, reasonOf(job))
}

// reasonOf returns the role and the reason of a job's failure; "": it has none.
func reasonOf(job api.Job) string {
	if job.Failure == nil {
		return ""
	}
	return strings.Trim(job.Failure.Role+": "+job.Failure.Reason, ": ")
}

// failureOf returns why an ended job has no result, with the skipped roles and the end of stderr.
func failureOf(job api.Job) error {
	err := job.Err()
	if err != nil && len(job.Skipped) > 0 {
		err = fmt.Errorf("%w\nskipped: %s", err, strings.Join(job.Skipped, ", "))
	}
	if err != nil && job.Failure != nil && job.Failure.Stderr != "" {
		err = fmt.Errorf("%w\n%s", err, indented(job.Failure.Stderr))
	}
	return err
}

// jobLine is what became of a line of a file.
type jobLine struct {
	number int
	id     string // so that it is one job, though it may be submitted again
	doc    json.RawMessage

	done chan struct{} // closed when job and err are set
	job  api.Job
	err  error
}

func (l *jobLine) finish(job api.Job, err error) {
	l.job, l.err = job, err
	close(l.done)
}

// submitLines submits each line of a file, and prints ids or results in the order of the lines.
func (cfg submitConfig) submitLines(cmd *cobra.Command) error {
	cfg.Doc = json.RawMessage("null")
	if err := cfg.Check(); err != nil { // a bad flag is no line's fault
		return err
	}
	files, err := openAll([]string{cfg.file})
	if err != nil {
		return err
	}
	defer files[0].Close()
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	ahead := linesAhead
	if cfg.wait {
		ahead = jobsInFlight
	}
	order := make(chan *jobLine, ahead)
	read := make(chan error, 1) // length 1: it is looked at last
	var warning string          // set before read
	go func() {                 // ended by the end of the file, or ctx and the next line
		read <- cfg.startLines(ctx, files[0], order, func(text string) { warning = text })
		close(order)
	}()
	out := cmd.OutOrStdout()
	con := terminal.NewConsole(cmd.ErrOrStderr())
	con.Live = con.Live && !terminal.IsInteractive(out) // there the lines of stdout show how it goes
	defer con.SetProgress("")
	lines, failed, shown := 0, 0, time.Time{}
	for line := range order {
		if now := time.Now(); now.Sub(shown) > jobAgain {
			con.SetProgress(fmt.Sprintf("%s: %s so far", cfg.Pipeline, plural(uint64(lines), "job")))
			shown = now
		}
		<-line.done
		ok, err := cfg.writeLine(out, con, line)
		if err != nil {
			return err
		}
		if lines++; !ok {
			failed++
		}
	}
	if err := <-read; err != nil {
		return err
	}
	if warning != "" {
		con.PrintLine(warning)
	}
	if failed > 0 {
		return exitcode.Errorf(exitcode.Failed, "%d of %s failed", failed, plural(uint64(lines), "job"))
	}
	return nil
}

// writeLine prints the outcome of a line, and reports whether the line did well. An error says that later lines cannot do well either.
func (cfg submitConfig) writeLine(out io.Writer, con *terminal.Console, line *jobLine) (ok bool, err error) {
	say := func(what any) { con.PrintLine(fmt.Sprintf("weir: line %d: %v", line.number, what)) }
	refused, _ := errors.AsType[*api.Error](line.err)
	switch job := line.job; {
	case refused != nil && (refused.Exit == exitcode.Data || refused.Status == http.StatusNotFound && job.ID != ""):
		say(line.err)
		return false, nil
	case line.err != nil:
		return false, fmt.Errorf("line %d: %w", line.number, line.err)
	case !cfg.wait:
		return true, writeOutcome(out, job, job.ID, cfg.asJSON)
	case job.Partial:
		say(partialOf(job))
	case job.Err() != nil:
		say(job.Err())
	}
	return line.job.Err() == nil, writeOutcome(out, line.job, string(line.job.Result), cfg.asJSON)
}

// startLines begins a job for each line of r, and sends the line on order.
func (cfg submitConfig) startLines(ctx context.Context, r *os.File, order chan<- *jobLine, warn func(string)) error {
	checked := make(chan *jobLine, cap(order)+1) // never full: its lines are in order too, or are the one that is printed next
	defer close(checked)
	batches := &batcher{cfg: cfg, node: &jobNode{addr: cfg.addr}, lines: checked}
	batches.stalled = sync.OnceFunc(func() {
		warn("the pipeline takes no more jobs for now, as when jobs.max or jobs.bytes is reached: waiting")
	})
	go batches.run(ctx) // ended by the end of checked
	in := bufio.NewReaderSize(r, jsonl.HeadBytes)
	name := strings.Replace(r.Name(), os.Stdin.Name(), "stdin", 1)
	_, _ = in.Peek(1) // one read, since a pipe may wait for the first result; an error comes again
	head, _ := in.Peek(in.Buffered())
	if why := jsonl.DiagnoseInput(head); why != "" {
		return exitcode.Errorf(exitcode.Data, "%s %s", name, why)
	}
	list, jobs := jsonl.IsArrayOfObjects(head), 0
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, jobLineMax)
	var ids lineIDs
	number := 0
	for lines.Scan() {
		number++
		if jsonl.IsBlank(lines.Bytes()) {
			continue
		}
		jobs++
		line := &jobLine{number: number, done: make(chan struct{})}
		select {
		case order <- line:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		cfg.Doc = jsonl.Trim(lines.Bytes())
		if err := checkJob(cfg.Submit); err != nil {
			line.finish(api.Job{}, err)
			continue
		}
		line.id, line.doc = ids.next(), bytes.Clone(cfg.Doc)
		checked <- line
	}
	const split = "jq -c '.[]' makes a line, and so a job, of each element"
	switch tooLong := errors.Is(lines.Err(), bufio.ErrTooLong); {
	case tooLong && list && jobs == 0:
		return exitcode.Errorf(exitcode.Data, "%s is a JSON array of more than %d bytes: %s", name, jobLineMax, split)
	case tooLong:
		return exitcode.Errorf(exitcode.Data, "line %d has more than %d bytes", number+1, jobLineMax)
	case list && jobs == 1:
		warn(fmt.Sprintf("weir: warning: %s is one JSON array, and so one job: %s", name, split))
	}
	return lines.Err()
}
