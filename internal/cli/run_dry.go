package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/internal/run/dryrun"
)

// dryLimit is how many lines of each tap a dry run reads by default.
const dryLimit = 10

// dryFlags are the flags of a dry run. Any other run may have a limit too.
type dryFlags struct {
	on    bool
	limit int
}

func (d *dryFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&d.on, "dry", false, "show the first records on each edge; store no position and write to no sink")
	cmd.Flags().IntVar(&d.limit, "limit", 0, "read only the next `NUMBER` lines of each tap (default all, or 10 with --dry)")
}

func (d *dryFlags) check(cmd *cobra.Command) error {
	switch given := cmd.Flags().Changed("limit"); {
	case d.on && !given:
		d.limit = dryLimit
	case d.on && (d.limit < 1 || d.limit > dryrun.MaxLimit):
		return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 to %d", d.limit, dryrun.MaxLimit)
	case given && d.limit < 1:
		return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 or more", d.limit)
	}
	for _, flag := range []string{"join", "on", "submit", "replay-dead", "http", "json"} {
		if d.on && cmd.Flags().Changed(flag) {
			return exitcode.Errorf(exitcode.Usage, "--dry does not go with --%s: leave one out", flag)
		}
	}
	return nil
}

// run makes a dry run, and prints its report.
func (d *dryFlags) run(ctx context.Context, cfg *runVerb) error {
	f, err := loadOnce(cfg.File, cfg.Set, cfg.con.Out)
	if err != nil {
		return err
	}
	ctx, stop := drainOnSignal(ctx, false, func() {})
	defer stop()
	log := slog.New(logHandler(cfg.con, cfg.LogLevel))
	report, err := dryrun.Run(ctx, f, dryrun.Config{Limit: d.limit, Memory: int64(cfg.Memory), Funcs: cfg.Funcs, Log: log})
	if report == nil {
		return err
	}
	_, unwritten := io.WriteString(cfg.stdout, report.String())
	if cfg.DataDir != "" {
		fmt.Fprintf(cfg.con.Out, "weir: a dry run does not open --data-dir %s, so it may show records that earlier runs have read\n", cfg.DataDir)
	} else if failed := report.FailedRoles(); err == nil && len(failed) > 0 {
		err = exitcode.Errorf(exitcode.Data, "role %s cannot process some records, which would stop a run without --data-dir", failed[0])
	}
	return cmp.Or(err, unwritten)
}
