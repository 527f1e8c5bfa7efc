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
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/testcases"
	"weir/node"
)

// caseTimeout is how long a case may take by default. A sample takes seconds, also through a program that is slow to start.
const caseTimeout = 30 * time.Second

// testConfig is what `test` was asked to do.
type testConfig struct {
	testcases.Runner
	Set   map[string]string
	JUnit string
}

// loadedCase is a case with its pipeline.
type loadedCase struct {
	testcases.Case
	file *pipefile.File
}

func newTest(funcs node.Funcs) *cobra.Command {
	cfg := testConfig{Runner: testcases.Runner{Funcs: funcs}}
	level := slog.LevelError
	cmd := &cobra.Command{
		Use:   "test [FILE...]",
		Short: "Run the tests of pipeline files",
		Long: `test runs the cases under the key tests of each pipeline file, and those in NAME.test.yaml beside it. A directory
stands for its files that have tests, and the default is the current one.

Steps and programs are real. Taps, sinks and endpoints are replaced, so weir opens no connection and changes no output
file. A failure prints a diff and exits 1.`,
		Example:           "  weir test errors.yaml --junit report.xml",
		ValidArgsFunction: completeFile,
	}
	flags := cmd.Flags()
	cfg.Set = addSet(flags)
	flags.BoolVar(&cfg.Update, "update", false, "write the expected files from what the pipeline gives")
	flags.StringVar(&cfg.JUnit, "junit", "", "also write a JUnit XML report to `FILE`")
	flags.DurationVar(&cfg.Timeout, "timeout", caseTimeout, "fail a case that takes longer than this `TIME`")
	addLogLevel(cmd, &level)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		switch ext := filepath.Ext(cfg.JUnit); {
		case cfg.Timeout <= 0:
			return exitcode.Errorf(exitcode.Usage, "--timeout must be above 0, as in 2m")
		case ext == ".yaml" || ext == ".yml":
			return exitcode.Errorf(exitcode.Usage, "--junit would overwrite %s: name the report, as in --junit report.xml", cfg.JUnit)
		case len(args) == 0:
			args = []string{"."}
		}
		cfg.Log = slog.New(logHandler(terminal.NewConsole(cmd.ErrOrStderr()), level))
		all, err := cfg.load(args, cmd.ErrOrStderr())
		if err != nil { // The report of an earlier run must not stand for this one.
			return cmp.Or(err, cfg.writeReport([]testcases.Result{{File: "weir test", Name: "read the tests", Failures: []string{err.Error()}}}))
		}
		ctx, stop := drainOnSignal(cmd.Context(), false, func() {})
		defer stop()
		results, err := cfg.runAll(ctx, all, cmd.OutOrStdout())
		return cmp.Or(cfg.writeReport(results), err)
	})
	return cmd
}

// load reads and checks all cases, so that none runs if one is wrong.
func (cfg *testConfig) load(args []string, stderr io.Writer) (all []loadedCase, err error) {
	paths, err := testcases.Find(args)
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		set := maps.Clone(cfg.Set)
		maps.DeleteFunc(set, func(name, _ string) bool { // A file refuses a variable that it does not use, but another may use it.
			uses := func(path string) bool { return testcases.ReferencesVariable(path, name) }
			return !uses(path) && slices.ContainsFunc(paths, uses)
		})
		f, err := pipefile.Load(path, set, plan.Resolve)
		if err != nil {
			return nil, err
		}
		if err := tell(stderr, plan.CheckFile(f)); err != nil {
			return nil, err
		}
		some, err := testcases.Load(path, f)
		if err != nil {
			return nil, err
		}
		if len(some) == 0 {
			name := strings.TrimSuffix(path, filepath.Ext(path))
			return nil, exitcode.Errorf(exitcode.Config, "%s has no tests: add the key tests to it, or to %s.test.yaml", path, name)
		}
		for _, c := range some {
			if err := cfg.Check(path, f, c); err != nil {
				return nil, err
			}
			all = append(all, loadedCase{c, f})
		}
	}
	return all, nil
}

// runAll runs the cases, and prints each result when it is there.
func (cfg *testConfig) runAll(ctx context.Context, all []loadedCase, stdout io.Writer) (results []testcases.Result, err error) {
	failed := 0
	for _, c := range all {
		res := cfg.Run(ctx, c.file, c.Case)
		results = append(results, res)
		if ctx.Err() != nil {
			return results, context.Cause(ctx)
		}
		verdict := "ok"
		if len(res.Failures) > 0 {
			verdict = "FAIL"
			failed++
		}
		lines := append([]string{fmt.Sprintf("%-5s %s: %s", verdict, res.File, res.Name)}, res.Failures...)
		for _, path := range res.Updated {
			lines = append(lines, "updated "+path)
		}
		text := strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n      ")
		if _, err := fmt.Fprintln(stdout, terminal.Sanitize(text)); err != nil {
			return results, err
		}
	}
	if failed > 0 {
		fmt.Fprintf(stdout, "%d passed, %d failed\n", len(all)-failed, failed) // The exit code says it too.
		return results, exitcode.Wrap(exitcode.Failed, nil)
	}
	_, err = fmt.Fprintf(stdout, "%d passed\n", len(all))
	return results, err
}

func (cfg *testConfig) writeReport(results []testcases.Result) error {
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

// lintTests returns what is wrong with the cases of a file. It is a warning, since the pipeline can run.
func lintTests(path string, f *pipefile.File) []plan.Problem {
	_, err := testcases.Load(path, f)
	if err == nil {
		return nil
	}
	problems := problemsOf(path, err)
	for i := range problems {
		problems[i].Severity = plan.SeverityWarning
	}
	return problems
}
