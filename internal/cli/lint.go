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
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

// explained has the ways to run that --explain can show.
var explained = map[string]struct {
	command string
	way     plan.RunMode
}{
	"run":   {"weir run --data-dir DIR", plan.RunMode{Place: plan.SingleNode, DataDir: true}},
	"up":    {"weir up --data-dir DIR", plan.RunMode{Place: plan.LocalProcesses, DataDir: true}},
	"start": {"weir start --data-dir DIR", plan.RunMode{Place: plan.LongRunning, DataDir: true, Keep: true}},
	"join":  {"weir run --join", plan.RunMode{Place: plan.RemoteCluster}},
}

func newLint() *cobra.Command {
	var asJSON, explain bool
	var as string
	cmd := &cobra.Command{
		Use:   "lint FILE",
		Short: "Check a pipeline file; exit 78 if it cannot run",
		Long: `lint checks a pipeline file without running it, and prints each problem with its position on stderr. It exits 0 if
there are only warnings.

With --explain it also prints the plan on stdout, with a row for each role: its kind, whether it gets lines, blocks
or files, where its state is, where its acks end, which order it needs, and what it does in a second run. The plan is
that of weir run, unless --as names another way to run.

With --as join, lint also warns of each role whose state --data-dir cannot resume under weir run --join or --on.`,
		Example:           "  weir lint enrich.yaml\n  weir lint --explain --as up enrich.yaml",
		Args:              oneFile,
		ValidArgsFunction: completeFile,
	}
	set := addSet(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the problems on stdout instead, as a JSON array")
	cmd.Flags().BoolVar(&explain, "explain", false, "print the plan, with a row for each role")
	cmd.Flags().StringVar(&as, "as", "run", "with --explain, the `WAY` to run: run, up, start or join")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		chosen, known := explained[as]
		switch {
		case !explain && cmd.Flags().Changed("as") && chosen.way.Place != plan.RemoteCluster:
			return exitcode.Errorf(exitcode.Usage, "--as chooses the plan to print: add --explain")
		case explain && !known:
			return exitcode.Errorf(exitcode.Usage, "--as %s: choose run, up, start or join", as)
		case explain && asJSON:
			return exitcode.Errorf(exitcode.Usage, "--explain does not go with --json: leave one out")
		}
		f, problems := lint(args[0], set)
		if f != nil {
			problems = slices.Concat(problems, absent(f), lintTests(args[0], f), unresumable(f, chosen.way))
		}
		if !asJSON {
			if err := tell(cmd.ErrOrStderr(), problems); err != nil || !explain {
				return err
			}
			text := plan.New(f, chosen.way).Explain()
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "Pipeline %s under %s:\n\n%s", f.Pipeline.Name, chosen.command, text)
			return err
		}
		if err := writeProblemsJSON(cmd.OutOrStdout(), problems); err != nil {
			return err
		}
		return tell(io.Discard, problems)
	})
	return cmd
}

func newSchema() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the JSON Schema of pipeline files, for editors",
		Long: `schema prints the JSON Schema of pipeline files, with which an editor can complete, explain and validate keys. Save
it next to the pipeline file, and begin that file with this line:

  # yaml-language-server: $schema=weir.schema.json`,
		Example: "  weir schema > weir.schema.json",
		Args:    cobra.NoArgs,
		RunE: verb(func(cmd *cobra.Command, _ []string) error {
			_, err := cmd.OutOrStdout().Write(pipefile.Schema())
			return err
		}),
	}
}

// lint reads a pipeline file and returns what is wrong with it; the file is nil where it cannot
// be read, or lacks a variable.
func lint(path string, set map[string]string) (*pipefile.File, []plan.Problem) {
	f, err := pipefile.Load(path, set, plan.Resolve)
	if err == nil {
		err = f.CheckVariables()
	}
	if err != nil {
		return nil, problemsOf(path, err)
	}
	return f, plan.CheckFile(f)
}

// absent warns of inputs and programs that are not on this machine; they may be on that of the node.
func absent(f *pipefile.File) (problems []plan.Problem) {
	for _, name := range f.Pipeline.Graph.Roles() {
		r := f.Roles[name]
		path := ""
		switch {
		case len(r.Exec) > 0 && strings.Contains(r.Exec[0], "/"):
			path = r.Exec[0]
		case !kinds.TapTraits(r.Tap).Follows:
			path = kinds.TapTraits(r.Tap).File
		}
		if _, err := os.Stat(path); path != "" && errors.Is(err, fs.ErrNotExist) {
			problems = append(problems, plan.Problem{Pos: f.Position(name), Severity: plan.SeverityWarning, Role: name,
				Text: fmt.Sprintf("role %s needs %s, which is not on this machine", name, path)})
		}
	}
	return problems
}

// unresumable warns of the roles that a data directory could not resume in a way to run.
func unresumable(f *pipefile.File, way plan.RunMode) []plan.Problem {
	way.DataDir = true
	problems := plan.New(f, way).ResumeProblems()
	for i := range problems {
		problems[i].Severity = plan.SeverityWarning
	}
	return problems
}

// problemsOf is what an error of reading a pipeline file says.
func problemsOf(path string, err error) (problems []plan.Problem) {
	for _, err := range parts(err) {
		p := plan.Problem{Pos: configkey.Pos{File: path}, Severity: plan.SeverityError, Text: err.Error()}
		if bad, ok := errors.AsType[*configkey.Error](err); ok {
			p.Pos, p.Text = bad.Pos, bad.Text
		} else if later, ok := errors.AsType[*configkey.NotYetError](err); ok {
			p.Pos, p.Text = later.Pos, fmt.Sprintf("%q is not there yet", later.What)
		}
		problems = append(problems, p)
	}
	return problems
}

// parts is what err joins, or err.
func parts(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	return []error{err}
}

// tell says what is wrong, a line each; its error, with nothing more to say, is that the
// pipeline cannot run.
func tell(w io.Writer, problems []plan.Problem) error {
	var err error
	for _, p := range problems {
		if p.Severity == plan.SeverityError {
			err = exitcode.Wrap(exitcode.Config, nil)
		}
		fmt.Fprintf(w, "weir: %s\n", p) // stderr is gone if it fails: the code says it
	}
	return err
}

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

// loadSpec reads a pipeline file for one run and lints it: problems go to w, an error among them ends it.
func loadSpec(path string, set map[string]string, w io.Writer) (*pipefile.File, error) {
	f, problems := lint(path, set)
	if err := tell(w, problems); err != nil {
		return nil, err
	}
	runOnce(f, w)
	return f, nil
}

// loadDraft is loadSpec for verbs that run nothing: variables need no values.
func loadDraft(path string, w io.Writer) (*pipefile.File, error) {
	f, err := pipefile.Load(path, nil, plan.Resolve)
	if err != nil {
		return nil, tell(w, problemsOf(path, err))
	}
	return f, tell(w, plan.CheckFile(f))
}
