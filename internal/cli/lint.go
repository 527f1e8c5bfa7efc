package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/configkey"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
)

// runModesByName maps each value of "weir lint --as" to a run mode, and to the command line that uses that mode.
var runModesByName = map[string]struct {
	command string
	mode    plan.RunMode
}{
	// Place says where the roles run.
	"run": {"weir run --data-dir DIR", plan.RunMode{Place: plan.SingleNode, DataDir: true, Prune: true}},
	"up":  {"weir up --data-dir DIR", plan.RunMode{Place: plan.LocalProcesses, DataDir: true}},
	// With Keep, a sink renames the output file of an earlier run instead of replacing it.
	"start": {"weir start --data-dir DIR", plan.RunMode{Place: plan.LongRunning, DataDir: true, Keep: true}},
	"join":  {"weir run --join", plan.RunMode{Place: plan.RemoteCluster}},
}

// newLintCommand returns "weir lint", which checks a pipeline file without running it. The other subcommands that read
// a pipeline file run most of the same checks through loadForRun or loadForInspection.
func newLintCommand() *cobra.Command {
	var asJSON, explain bool
	var modeName string
	cmd := &cobra.Command{
		Use:   "lint FILE",
		Short: "Check a pipeline file; exit 78 if it cannot run",
		Long: `lint checks a pipeline file without running it, and prints each problem with its position on stderr. It exits 0 if
there are only warnings.

With --explain it also prints an explanation on stdout, with a row for each role: its kind, whether it gets lines, blocks
or files, where its state is, where its acks end, which order it needs, and what it does in a second run. It
describes weir run, unless --as names another way to run.

With --as join, lint also warns of each role whose state --data-dir cannot resume under weir run --join or --on.`,
		Example:           "  weir lint enrich.yaml\n  weir lint --explain --as up enrich.yaml",
		Args:              oneFileArg,
		ValidArgsFunction: completeFile,
	}
	variables := addSetFlag(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the problems on stdout instead, as a JSON array")
	cmd.Flags().BoolVar(&explain, "explain", false, "explain how each role will run")
	cmd.Flags().StringVar(&modeName, "as", "run", "with --explain, the `WAY` to run: run, up, start or join")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		chosen, known := runModesByName[modeName]
		switch {
		case !explain && cmd.Flags().Changed("as") && chosen.mode.Place != plan.RemoteCluster:
			return exitcode.Errorf(exitcode.Usage, "--as chooses what to explain: add --explain")
		case explain && !known:
			return exitcode.Errorf(exitcode.Usage, "--as %s: choose run, up, start or join", modeName)
		case explain && asJSON:
			return exitcode.Errorf(exitcode.Usage, "--explain cannot be combined with --json: remove one of them")
		}
		f, problems := lintFile(args[0], variables)
		if f != nil {
			problems = slices.Concat(problems, missingFileWarnings(f), lintTests(args[0], f), resumeWarnings(f, chosen.mode))
		}
		if !asJSON {
			if err := reportProblems(cmd.ErrOrStderr(), problems); err != nil || !explain {
				return err
			}
			text := plan.New(f, chosen.mode).Explain()
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "Pipeline %s under %s:\n\n%s", f.Pipeline.Name, chosen.command, text)
			return err
		}
		if err := writeProblemsJSON(cmd.OutOrStdout(), problems); err != nil {
			return err
		}
		return reportProblems(io.Discard, problems)
	})
	return cmd
}

// newSchemaCommand returns "weir schema", which prints the JSON Schema of pipeline files.
func newSchemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the JSON Schema of pipeline files, for editors",
		Long: `schema prints the JSON Schema of pipeline files, with which an editor can complete, explain and validate settings. Save
it next to the pipeline file, and begin that file with this line:

  # yaml-language-server: $schema=weir.schema.json`,
		Example: "  weir schema > weir.schema.json",
		Args:    cobra.NoArgs,
		RunE: wrapRunE(func(cmd *cobra.Command, _ []string) error {
			_, err := cmd.OutOrStdout().Write(pipefile.Schema())
			return err
		}),
	}
}

// lintFile loads the pipeline file at path with the variables of --set, and returns it together with its problems. The
// file is nil if it cannot be loaded or uses a variable that has no value.
func lintFile(path string, variables map[string]string) (*pipefile.File, []plan.Problem) {
	// Load parses the file, and then calls plan.Resolve to fill in the roles' defaults and validate the pipeline.
	f, err := pipefile.Load(path, variables, plan.Resolve)
	if err == nil {
		err = f.CheckVariables()
	}
	if err != nil {
		return nil, problemsFromError(path, err)
	}
	return f, plan.CheckFile(f)
}

// missingFileWarnings returns a warning for each input file or program that does not exist on this machine. These are
// not errors, since the files may exist on the machine of the node that runs the role.
func missingFileWarnings(f *pipefile.File) (problems []plan.Problem) {
	for _, name := range f.Pipeline.Graph.Roles() {
		r := f.Roles[name]
		path := ""
		switch {
		case len(r.Exec) > 0 && strings.Contains(r.Exec[0], "/"):
			path = r.Exec[0]
		case !kinds.TapTraits(r.Tap).Follows: // Skip taps that follow a growing log file, which may be created later.
			path = kinds.TapTraits(r.Tap).File
		}
		if _, err := os.Stat(path); path != "" && errors.Is(err, fs.ErrNotExist) {
			problems = append(problems, plan.Problem{Pos: f.Position(name), Severity: plan.SeverityWarning, Role: name,
				Text: fmt.Sprintf("role %s needs %s, which is not on this machine", name, path)})
		}
	}
	return problems
}

// resumeWarnings returns a warning for each role that could not be resumed from a data directory in the given run mode.
func resumeWarnings(f *pipefile.File, mode plan.RunMode) []plan.Problem {
	mode.DataDir = true
	problems := rerun.ResumeProblems(plan.New(f, mode))
	for i := range problems {
		problems[i].Severity = plan.SeverityWarning
	}
	return problems
}

// problemsFromError converts an error from loading the pipeline file at path into problems, with positions where the
// error has them.
func problemsFromError(path string, err error) (problems []plan.Problem) {
	for _, err := range splitJoinedError(err) {
		p := plan.Problem{Pos: configkey.Pos{File: path}, Severity: plan.SeverityError, Text: err.Error()}
		if configErr, ok := errors.AsType[*configkey.Error](err); ok {
			p.Pos, p.Text = configErr.Pos, configErr.Text
		} else if unsupported, ok := errors.AsType[*configkey.NotYetError](err); ok { // The file uses a feature that weir does not implement yet.
			p.Pos, p.Text = unsupported.Pos, fmt.Sprintf("%q does not exist yet", unsupported.What)
		}
		problems = append(problems, p)
	}
	return problems
}

// splitJoinedError returns the errors that err joins (see errors.Join), or else just err.
func splitJoinedError(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	return []error{err}
}

// reportProblems prints each problem on a line of w. If any of them prevents the pipeline from running, it returns an
// error that has the code exitcode.Config and no message.
func reportProblems(w io.Writer, problems []plan.Problem) error {
	var err error
	for _, p := range problems {
		if p.Severity == plan.SeverityError {
			err = exitcode.Wrap(exitcode.Config, nil)
		}
		fmt.Fprintf(w, "weir: %s\n", p) // If this write fails, the exit code still reports the problem.
	}
	return err
}

// writeProblemsJSON writes problems as a JSON array, for "weir lint --json".
func writeProblemsJSON(w io.Writer, problems []plan.Problem) error {
	type problem struct {
		Severity plan.Severity `json:"severity"`
		Role     string        `json:"role,omitempty"`
		Text     string        `json:"text"`
		File     string        `json:"file"`
		Line     int           `json:"line,omitempty"`
		Col      int           `json:"col,omitempty"`
	}
	list := make([]problem, len(problems))
	for i, p := range problems {
		list[i] = problem{p.Severity, p.Role, p.Text, p.File, p.Line, p.Col}
	}
	return json.NewEncoder(w).Encode(list)
}

// loadForRun loads and lints a pipeline file that is about to run once. It prints all problems to w, and fails if any
// of them is an error.
func loadForRun(path string, variables map[string]string, w io.Writer) (*pipefile.File, error) {
	f, problems := lintFile(path, variables)
	if err := reportProblems(w, problems); err != nil {
		return nil, err
	}
	dropSchedule(f, w) // A single run ignores a cron schedule for the taps. This removes it, and prints a notice to w.
	return f, nil
}

// loadForInspection is like loadForRun, but for subcommands that do not run the pipeline on this machine. Variables need
// no values, and the pipeline keeps its cron schedule.
func loadForInspection(path string, w io.Writer) (*pipefile.File, error) {
	f, err := pipefile.Load(path, nil, plan.Resolve)
	if err != nil {
		return nil, reportProblems(w, problemsFromError(path, err))
	}
	return f, reportProblems(w, plan.CheckFile(f))
}
