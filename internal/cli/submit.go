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
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

const (
	// maxConcurrentJobCalls limits the HTTP requests in flight when a file of jobs is submitted. With --wait, each
	// unfinished job has a request of its own.
	maxConcurrentJobCalls = 512
	// jobReadAheadLines is how many lines are read ahead without --wait. Lines are submitted in batches of up to
	// api.BatchJobsMax, and this covers the batch in flight and the next one.
	jobReadAheadLines = 2 * api.BatchJobsMax
	// maxJobLineBytes limits the length of a line in a file of jobs. It is larger than the size limit of a job's document,
	// because that limit applies only after whitespace has been removed.
	maxJobLineBytes = 1 << 20
)

// submitConfig holds the flags and arguments of "weir submit".
type submitConfig struct {
	api.Submit // the job's pipeline, document and options
	addr       string
	file       string
	wait       bool
	asJSON     bool
}

// newSubmitCommand returns "weir submit", which submits JSON documents as jobs: either one from the command line, or
// one for each line of a file. The client assigns a job's ID before sending it, so retrying a request never creates a
// second job.
func newSubmitCommand() *cobra.Command {
	var cfg submitConfig
	cmd := &cobra.Command{
		Use:   "submit PIPELINE JSON | submit PIPELINE -f FILE",
		Short: "Submit a JSON document as a job",
		Long: `submit sends a JSON document to a pipeline with tap: jobs, and prints the id of the job. The cluster stores the job,
so it survives the loss of nodes. With --wait, submit prints the result instead: a single value as it is, several as
an array, none as null. It exits 1 if the job failed, and 75 if the pipeline is full.

If a job with that --id exists, submit changes nothing, and prints that job's state and time on stderr. An id is
remembered for a day after its job has ended. --replace rejects a job that is running.

With -f each line of the file is a job, and the jobs keep that order. submit then waits while the pipeline is full,
and prints the ids or results in input order. With -f and --wait, --delay counts from the first line.`,
		Example: `  weir submit pages '{"url": "https://example.org"}' --wait` + "\n" +
			"  weir submit pages -f urls.jsonl --wait >results.jsonl",
		ValidArgsFunction: newNameCompleter(pipelineNames),
	}
	flags := cmd.Flags()
	addAddrFlag(flags, &cfg.addr)
	flags.BoolVar(&cfg.wait, "wait", false, "wait until the job has finished, and print its result")
	flags.StringVarP(&cfg.file, "file", "f", "", "submit each line of `FILE`; - is stdin")
	flags.StringVar(&cfg.ID, "id", "", "use `NAME` as the id of the job; submitting the same id twice creates one job")
	flags.BoolVar(&cfg.Replace, "replace", false, "replace the job with that --id if it is waiting, or run it again if it has finished")
	flags.DurationVar(&cfg.Timeout, "timeout", 0, "stop the job after this `TIME` (default: the pipeline's timeout)")
	flags.DurationVar(&cfg.Delay, "delay", 0, "do not start the job before this `TIME` has passed")
	flags.Func("at", "do not start the job before this `DATE`: 2030-01-31T03:00:00Z, or '2030-01-31 03:00' in local time", cfg.setStartTime)
	flags.Func("priority", "start before jobs with a lower `NUMBER`, from -1000 to 1000", cfg.setPriority)
	flags.StringVar(&cfg.Callback, "callback", "", "post the job to this `URL` when it has finished")
	flags.BoolVar(&cfg.AllowPartial, "allow-partial", false, "let merges continue without a failed branch, for a partial result")
	flags.BoolVar(&cfg.asJSON, "json", false, "print each job as a line of JSON, not its id or result")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		switch {
		case cfg.file == "" && len(args) != 2:
			return errors.New("submit takes a pipeline and a JSON document, or a pipeline and -f FILE")
		case cfg.file != "" && len(args) != 1:
			return errors.New("submit -f FILE takes a pipeline and nothing else")
		case cfg.file != "" && cfg.ID != "":
			return errors.New("--id names one job, but -f submits many")
		case cfg.Replace && cfg.ID == "":
			return errors.New("--replace needs the --id of a job")
		}
		return nil
	}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		cfg.Pipeline = args[0]
		if cfg.file != "" {
			return cfg.submitFile(cmd)
		}
		cfg.Doc = json.RawMessage(args[1])
		client := &jobClient{addr: cfg.addr}
		job, err := cfg.submitJob(cmd.Context(), client.call)
		if err != nil {
			return err
		}
		if job.Existed != nil { // A job with this ID already existed.
			fmt.Fprintln(cmd.ErrOrStderr(), "weir:", describeExistingJob(job))
		}
		if !cfg.wait {
			return printJob(cmd.OutOrStdout(), job, job.ID, cfg.asJSON)
		}
		return awaitAndPrintResult(cmd, client, job, cfg.asJSON)
	})
	return cmd
}

// setPriority parses the value of --priority. It is always decimal, even with a leading zero.
func (cfg *submitConfig) setPriority(text string) (err error) {
	if cfg.Priority, err = strconv.Atoi(text); err != nil {
		return errors.New("write a whole number")
	}
	return nil
}

// setStartTime parses the value of --at. A time without a zone is local time.
func (cfg *submitConfig) setStartTime(text string) (err error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if cfg.At, err = time.ParseInLocation(layout, strings.Replace(text, " ", "T", 1), time.Local); err == nil {
			return nil
		}
	}
	return errors.New("write a date as 2030-01-31T03:00:00Z, or as '2030-01-31 03:00' in local time")
}

// encodeOptions returns the job's options as a URL query. Options that are not set are omitted.
func (cfg submitConfig) encodeOptions() string {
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
	return encodeQuery(params)
}

// validateJob calls job.Check. If the document is invalid, it adds a hint about the likely mistake to the error.
func validateJob(job api.Submit) error {
	err := job.Check()
	if apiErr, _ := errors.AsType[*api.Error](err); apiErr != nil && apiErr.Exit == exitcode.Data { // the error is about the document
		apiErr.Text += jsonl.ErrorHint(job.Doc)
	}
	return err
}

// submitJob validates one job and submits it through send.
func (cfg submitConfig) submitJob(ctx context.Context, send jobRequestFunc) (job api.Job, err error) {
	cfg.Doc = jsonl.Trim(cfg.Doc)
	if err := validateJob(cfg.Submit); err != nil {
		return job, err
	}
	// A generated ID serves only to make retries of this request safe. cfg.RandomID marks one that the caller has generated.
	if cfg.ID == "" || cfg.RandomID {
		// Tell the cluster that the ID is generated. Unlike an ID that the user chose, it will not be submitted again later,
		// so the cluster need not remember it.
		send = send.withRandomIDs
	}
	cfg.ID = cmp.Or(cfg.ID, api.NewJobID()) // All retries use the same ID, so they create only one job.
	route := api.Path("POST /v1/pipelines/%s/jobs", cfg.Pipeline) + cfg.encodeOptions()
	// The cluster keeps only a limited number of finished jobs, so a busy pipeline may drop this one before the client polls
	// for it. A request with a "wait" parameter, however short, makes the node retain the result for the next request.
	switch {
	case cfg.wait && cfg.file != "":
		route += "&wait=1s" // Most jobs then need no second request.
	case cfg.wait:
		route += "&wait=1ms" // Return promptly, to confirm that the job is accepted.
	}
	err = send(ctx, route, cfg.Doc, &job)
	return job, err
}

// awaitAndPrintResult waits for job to finish and prints its result. If the job has none, the error says why.
func awaitAndPrintResult(cmd *cobra.Command, client *jobClient, job api.Job, asJSON bool) error {
	console := terminal.NewConsole(cmd.ErrOrStderr())
	console.SetProgress(fmt.Sprintf("waiting for job %s, which keeps running after Ctrl-C", job.ID))
	existed := job.Existed
	job, err := client.waitForJob(cmd.Context(), job)
	job.Existed = existed
	console.SetProgress("")
	if err != nil {
		return err
	}
	if job.Partial { // the job has a result, although a part of it failed
		console.PrintLine("weir: " + formatPartialResult(job))
	}
	if err := printJob(cmd.OutOrStdout(), job, string(job.Result), asJSON); err != nil {
		return err
	}
	return jobError(job)
}

// printJob prints job as a line of JSON if asJSON is set. Otherwise it prints text, unless that is empty.
func printJob(out io.Writer, job api.Job, text string, asJSON bool) (err error) {
	if asJSON {
		return writeJSON(out, job, false)
	}
	if text != "" {
		_, err = fmt.Fprintln(out, text)
	}
	return err
}

// formatPartialResult explains why the result of job is partial.
func formatPartialResult(job api.Job) string {
	return fmt.Sprintf("the result of job %s is partial: %s", job.ID, jobFailureReason(job))
}

// jobFailureReason returns the role in which job failed and the reason, or "" if it has not failed.
func jobFailureReason(job api.Job) string {
	if job.Failure == nil {
		return ""
	}
	return strings.Trim(job.Failure.Role+": "+job.Failure.Reason, ": ")
}

// jobError returns the reason why a finished job has no result, or nil if the job succeeded. The error includes the
// roles that the failure kept the job from reaching, and the tail of the program's stderr.
func jobError(job api.Job) error {
	err := job.Err()
	if err != nil && len(job.Skipped) > 0 {
		err = fmt.Errorf("%w\nskipped: %s", err, strings.Join(job.Skipped, ", "))
	}
	if err != nil && job.Failure != nil && job.Failure.Stderr != "" {
		err = fmt.Errorf("%w\n%s", err, indentLines(job.Failure.Stderr))
	}
	return err
}

// A lineJob tracks the job that one line of a file becomes.
type lineJob struct {
	number int    // line number, starting at 1
	id     string // assigned in advance, so that retries are idempotent
	doc    json.RawMessage

	done chan struct{} // closed once job and err are set
	job  api.Job
	err  error
}

func (l *lineJob) finish(job api.Job, err error) {
	l.job, l.err = job, err
	close(l.done)
}

// submitFile submits each line of cfg.file as a job. One goroutine reads the lines and a jobBatcher submits them, while
// submitFile prints the IDs or results in the order of the input.
func (cfg submitConfig) submitFile(cmd *cobra.Command) error {
	cfg.Doc = json.RawMessage("null")   // a valid placeholder, so that only the flags are checked
	if err := cfg.Check(); err != nil { // Do not blame a line for an invalid flag.
		return err
	}
	files, err := openInputFiles([]string{cfg.file})
	if err != nil {
		return err
	}
	defer files[0].Close()
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	readAhead := jobReadAheadLines
	if cfg.wait {
		readAhead = maxConcurrentJobCalls
	}
	printQueue := make(chan *lineJob, readAhead)
	readErr := make(chan error, 1) // buffered, since it is read only after printQueue is drained
	var warning string             // set before the send on readErr
	go func() {                    // exits at EOF, or at the first line after ctx is canceled
		readErr <- cfg.readAndSubmit(ctx, files[0], printQueue, func(text string) { warning = text })
		close(printQueue)
	}()
	out := cmd.OutOrStdout()
	console := terminal.NewConsole(cmd.ErrOrStderr())
	// console.Live enables the progress line. Disable it if stdout is a terminal, where the output itself shows the progress.
	console.Live = console.Live && !terminal.IsInteractive(out)
	defer console.SetProgress("")
	lines, failed, shownAt := 0, 0, time.Time{}
	for line := range printQueue {
		if now := time.Now(); now.Sub(shownAt) > jobRetryDelay { // The retry delay also serves as the interval between progress updates.
			console.SetProgress(fmt.Sprintf("%s: %s so far", cfg.Pipeline, formatPlural(uint64(lines), "job")))
			shownAt = now
		}
		<-line.done
		ok, err := cfg.printLineResult(out, console, line)
		if err != nil {
			return err
		}
		if lines++; !ok {
			failed++
		}
	}
	if err := <-readErr; err != nil {
		return err
	}
	if warning != "" {
		console.PrintLine(warning)
	}
	if failed > 0 {
		return exitcode.Errorf(exitcode.Failed, "%d of %s failed", failed, formatPlural(uint64(lines), "job"))
	}
	return nil
}

// printLineResult prints the outcome of a line's job, and reports whether it succeeded. It returns an error only for a
// failure that would affect the following lines too.
func (cfg submitConfig) printLineResult(out io.Writer, console *terminal.Console, line *lineJob) (ok bool, err error) {
	report := func(msg any) { console.PrintLine(fmt.Sprintf("weir: line %d: %v", line.number, msg)) }
	apiErr, _ := errors.AsType[*api.Error](line.err)
	isMissing := apiErr != nil && (apiErr.Status == http.StatusNotFound || apiErr.Status == http.StatusGone)
	switch job := line.job; {
	// These errors affect only this line: its document is invalid, or its job was accepted but can no longer be found.
	case apiErr != nil && apiErr.Exit == exitcode.Data, isMissing && job.ID != "":
		report(line.err)
		return false, nil
	case line.err != nil:
		return false, fmt.Errorf("line %d: %w", line.number, line.err)
	case !cfg.wait:
		return true, printJob(out, job, job.ID, cfg.asJSON)
	case job.Partial:
		report(formatPartialResult(job))
	case job.Err() != nil:
		report(job.Err())
	}
	return line.job.Err() == nil, printJob(out, line.job, string(line.job.Result), cfg.asJSON)
}

// readAndSubmit reads lines from r and sends a lineJob for each to printQueue, whose capacity bounds the read-ahead. It
// passes the valid ones to a jobBatcher, and fails the others immediately.
func (cfg submitConfig) readAndSubmit(ctx context.Context, r *os.File, printQueue chan<- *lineJob, warn func(string)) error {
	// A send on submitQueue never blocks: each line in it is also in printQueue, or is the next one to be printed.
	submitQueue := make(chan *lineJob, cap(printQueue)+1)
	defer close(submitQueue)
	batcher := &jobBatcher{cfg: cfg, client: &jobClient{addr: cfg.addr}, lines: submitQueue}
	batcher.onStall = sync.OnceFunc(func() {
		warn("the pipeline is full, for example because jobs.max or jobs.bytes is reached: waiting")
	})
	go batcher.run(ctx) // exits when submitQueue is closed
	in := bufio.NewReaderSize(r, jsonl.HeadBytes)
	name := strings.Replace(r.Name(), os.Stdin.Name(), "stdin", 1)
	// Inspect the start of the input for a wrong format. Read only once, because the writer of a pipe may await the first
	// result before it sends more. Any error recurs below.
	_, _ = in.Peek(1)
	head, _ := in.Peek(in.Buffered())
	if problem := jsonl.DiagnoseInput(head); problem != "" {
		return exitcode.Errorf(exitcode.Data, "%s %s", name, problem)
	}
	isArray, numJobs := jsonl.IsArrayOfObjects(head), 0
	scanner := bufio.NewScanner(in)
	scanner.Buffer(nil, maxJobLineBytes)
	var ids jobIDGenerator
	lineNumber := 0
	for scanner.Scan() {
		lineNumber++
		if jsonl.IsBlank(scanner.Bytes()) {
			continue
		}
		numJobs++
		line := &lineJob{number: lineNumber, done: make(chan struct{})}
		select {
		case printQueue <- line:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		cfg.Doc = jsonl.Trim(scanner.Bytes())
		if err := validateJob(cfg.Submit); err != nil {
			line.finish(api.Job{}, err)
			continue
		}
		line.id, line.doc = ids.next(), bytes.Clone(cfg.Doc)
		submitQueue <- line
	}
	const splitHint = "jq -c '.[]' turns each element into a line, and so into a job"
	switch tooLong := errors.Is(scanner.Err(), bufio.ErrTooLong); {
	case tooLong && isArray && numJobs == 0:
		return exitcode.Errorf(exitcode.Data, "%s is a JSON array of more than %d bytes: %s", name, maxJobLineBytes, splitHint)
	case tooLong:
		return exitcode.Errorf(exitcode.Data, "line %d has more than %d bytes", lineNumber+1, maxJobLineBytes)
	case isArray && numJobs == 1:
		warn(fmt.Sprintf("weir: warning: %s is one JSON array, and so one job: %s", name, splitHint))
	}
	return scanner.Err()
}
