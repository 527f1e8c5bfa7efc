package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/internal/run/dryrun"
)

// defaultDryRunLimit is how many lines a dry run reads from each tap if --limit is not given.
const defaultDryRunLimit = 10

// dryRunFlags holds the flags of "weir run --dry", which sends a few lines through the pipeline and prints the records
// on each edge, without opening a sink or storing anything.
type dryRunFlags struct {
	enabled bool // --dry
	limit   int  // --limit, which also applies to normal runs; 0 means no limit
}

func (d *dryRunFlags) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&d.enabled, "dry", false, "show the first records on each edge; store no position and write to no sink")
	cmd.Flags().IntVar(&d.limit, "limit", 0, "read only the next `NUMBER` lines of each tap (default all, or 10 with --dry)")
}

// validate checks --limit and applies its default, and rejects the flags that conflict with --dry.
func (d *dryRunFlags) validate(cmd *cobra.Command) error {
	switch hasLimit := cmd.Flags().Changed("limit"); {
	case d.enabled && !hasLimit:
		d.limit = defaultDryRunLimit
	case d.enabled && (d.limit < 1 || d.limit > dryrun.MaxLimit):
		return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 to %d", d.limit, dryrun.MaxLimit)
	case hasLimit && d.limit < 1:
		return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 or more", d.limit)
	}
	for _, flag := range []string{"join", "on", "submit", "replay-dead", "redo-missing", "update", "resume", "keep-results", "redo-file", "redo-where", "max-dead", "fail-on-dead", "http", "json"} {
		if d.enabled && cmd.Flags().Changed(flag) {
			return exitcode.Errorf(exitcode.Usage, "--dry cannot be combined with --%s: remove one of them", flag)
		}
	}
	return nil
}

// run performs the dry run and prints its report. r holds the other flags of "weir run" and its output streams. The
// report goes to r.stdout, and all other messages go to the console, r.con, which writes to stderr.
func (d *dryRunFlags) run(ctx context.Context, r *pipelineRunner) error {
	// Load the pipeline file, with the variables from --set. Its path may be a Unix pipe, as in "weir run <(COMMAND)".
	f, err := loadPipelineFromPath(r.File, r.Set, r.con.Out)
	if err != nil {
		return err
	}
	if err := r.openProject(ctx, f); err != nil {
		return err
	}
	// Install the signal handling of a normal run, in which the first SIGINT or SIGTERM cancels ctx. The arguments say that
	// this process is not a child of "weir up", and has nothing to clean up.
	ctx, stop := drainOnSignal(ctx, false, func() {})
	defer stop()
	log := slog.New(newLogHandler(r.con, r.LogLevel))
	report, err := dryrun.Run(ctx, f, dryrun.Config{Limit: d.limit, Memory: int64(r.Memory), Funcs: r.Funcs, Log: log})
	if report == nil {
		return err
	}
	_, writeErr := io.WriteString(r.stdout, report.String())
	// With a data directory, a real run would store failed records as dead letters and go on. Without one it would stop, so
	// only then does the dry run fail.
	if r.DataDir != "" {
		fmt.Fprintf(r.con.Out, "weir: a dry run does not open --data-dir %s, so it may show records that earlier runs have read\n", r.DataDir)
	} else if failed := report.FailedRoles(); err == nil && len(failed) > 0 {
		err = exitcode.Errorf(exitcode.Data, "role %s cannot process some records, which would stop a run without --data-dir", failed[0])
	}
	return cmp.Or(err, writeErr)
}
