package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/testcases"
	"weir/node"
)

// defaultCaseTimeout is the default time limit of a test case. Sample input takes only seconds, even through a program
// that is slow to start.
const defaultCaseTimeout = 30 * time.Second

// testConfig holds the flags of "weir test".
type testConfig struct {
	testcases.Runner                   // executes a single test case
	Set              map[string]string // the values that --set gives to variables such as ${NAME} in the pipeline files
	JUnit            string            // the path of the JUnit XML report; empty means none
}

// A loadedCase is a test case together with the pipeline file that it tests.
type loadedCase struct {
	testcases.Case
	file *pipefile.File
}

// newTestCommand returns "weir test", which finds and runs the test cases that users write for their pipeline files, and
// reports the results. goHandlers holds the Go code that a role can name with the key "go".
func newTestCommand(goHandlers node.Funcs) *cobra.Command {
	cfg := testConfig{Runner: testcases.Runner{Funcs: goHandlers}}
	level := slog.LevelError
	cmd := &cobra.Command{
		Use:   "test [FILE...]",
		Short: "Run the tests of pipeline files",
		Long: `test runs the cases under tests: in each pipeline file, and those in NAME.test.yaml beside it. A directory
stands for its files that have tests, and the default is the current one.

Steps and programs are real. Taps, sinks and endpoints are replaced, so weir opens no connection and changes no output
file. A failure prints a diff and exits 1.`,
		Example:           "  weir test errors.yaml --junit report.xml",
		ValidArgsFunction: completeFile,
	}
	flags := cmd.Flags()
	cfg.Set = addSetFlag(flags)
	flags.BoolVar(&cfg.Update, "update", false, "write the expected files from the pipeline's output")
	flags.StringVar(&cfg.JUnit, "junit", "", "also write a JUnit XML report to `FILE`")
	flags.DurationVar(&cfg.Timeout, "timeout", defaultCaseTimeout, "fail a case that takes longer than this `TIME`")
	addLogFlags(cmd, &level)
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		switch ext := filepath.Ext(cfg.JUnit); {
		case cfg.Timeout <= 0:
			return exitcode.Errorf(exitcode.Usage, "--timeout must be above 0, as in 2m")
		case ext == ".yaml" || ext == ".yml":
			return exitcode.Errorf(exitcode.Usage, "--junit would overwrite %s: name the report, as in --junit report.xml", cfg.JUnit)
		case len(args) == 0:
			args = []string{"."}
		}
		cfg.Log = slog.New(newLogHandler(terminal.NewConsole(cmd.ErrOrStderr()), level))
		all, err := cfg.loadCases(args, cmd.ErrOrStderr())
		if err != nil { // Overwrite the report of an earlier run, so that it is not mistaken for this one's.
			reportErr := cfg.writeJUnitReport([]testcases.Result{{File: "weir test", Name: "read the tests", Failures: []string{err.Error()}}})
			return cmp.Or(err, reportErr)
		}
		// SIGINT or SIGTERM cancels ctx, which ends the current case and skips the rest. The other arguments say that "weir up"
		// has not started this process, and that there is nothing to clean up if a second signal forces it to exit.
		ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
		defer stop()
		results, err := cfg.runCases(ctx, all, cmd.OutOrStdout())
		return cmp.Or(cfg.writeJUnitReport(results), err)
	})
	return cmd
}

// loadCases loads and validates all cases in the files and directories of args, so that none runs if any is invalid.
func (cfg *testConfig) loadCases(args []string, stderr io.Writer) (all []loadedCase, err error) {
	paths, err := testcases.Find(args)
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		vars := maps.Clone(cfg.Set)
		// Loading a file fails if it is given a variable that it does not use. Leave out the variables that only other files use.
		// One that no file uses stays, so that it is reported.
		maps.DeleteFunc(vars, func(name, _ string) bool {
			uses := func(path string) bool { return testcases.ReferencesVariable(path, name) }
			return !uses(path) && slices.ContainsFunc(paths, uses)
		})
		f, err := pipefile.Load(path, vars, plan.Resolve)
		if err != nil {
			return nil, err
		}
		if err := reportProblems(stderr, plan.CheckFile(f)); err != nil {
			return nil, err
		}
		fileCases, err := testcases.Load(path, f)
		if err != nil {
			return nil, err
		}
		if len(fileCases) == 0 {
			name := strings.TrimSuffix(path, filepath.Ext(path))
			return nil, exitcode.Errorf(exitcode.Config, "%s has no tests: add a tests setting to it, or to %s.test.yaml", path, name)
		}
		for _, c := range fileCases {
			// Check verifies that the variables, Go handlers and files of expected output that the case needs all exist.
			if err := cfg.Check(path, f, c); err != nil {
				return nil, err
			}
			all = append(all, loadedCase{c, f})
		}
	}
	return all, nil
}

// runCases runs the cases in order, and prints each result as soon as it is available.
func (cfg *testConfig) runCases(ctx context.Context, all []loadedCase, stdout io.Writer) (results []testcases.Result, err error) {
	failed := 0
	for _, c := range all {
		res := cfg.Run(ctx, c.file, c.Case)
		results = append(results, res)
		if ctx.Err() != nil {
			return results, context.Cause(ctx)
		}
		status := "ok"
		if len(res.Failures) > 0 {
			status = "FAIL"
			failed++
		}
		lines := append([]string{fmt.Sprintf("%-5s %s: %s", status, res.File, res.Name)}, res.Failures...)
		for _, path := range res.Updated {
			lines = append(lines, "updated "+path)
		}
		text := strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n      ")
		if _, err := fmt.Fprintln(stdout, terminal.Sanitize(text)); err != nil {
			return results, err
		}
	}
	if failed > 0 {
		fmt.Fprintf(stdout, "%d passed, %d failed\n", len(all)-failed, failed) // The exit code reports the failure even if this write fails.
		return results, exitcode.Wrap(exitcode.Failed, nil)
	}
	_, err = fmt.Fprintf(stdout, "%d passed\n", len(all))
	return results, err
}

// writeJUnitReport writes results to the file of --junit, if that flag is set.
func (cfg *testConfig) writeJUnitReport(results []testcases.Result) error {
	if cfg.JUnit == "" {
		return nil
	}
	err := os.MkdirAll(filepath.Dir(cfg.JUnit), 0o777)
	if err == nil {
		err = os.WriteFile(cfg.JUnit, testcases.FormatJUnit(results), 0o666)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--junit: %v", err)
	}
	return nil
}

// lintTests returns the problems in the test cases of a pipeline file. They are only warnings, since the pipeline
// itself can still run.
func lintTests(path string, f *pipefile.File) []plan.Problem {
	_, err := testcases.Load(path, f)
	if err == nil {
		return nil
	}
	problems := problemsFromError(path, err)
	for i := range problems {
		problems[i].Severity = plan.SeverityWarning
	}
	return problems
}
