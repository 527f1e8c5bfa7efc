package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// loadBarWidth is the width of a role's utilization bar, in characters.
const loadBarWidth = 20

// newTopCommand returns "weir top". It shows a live view of the report of "weir why", the subcommand that finds the
// bottleneck of each pipeline, and of the measurements behind that report.
func newTopCommand() *cobra.Command {
	var once, verbose bool
	cmd := &cobra.Command{
		Use:   "top [PIPELINE]",
		Short: "Show the load of roles, edges and nodes, live",
		Long: `top shows the output of weir why and the underlying measurements, updated every second. Press q or Ctrl-C to quit.

  BUSY     █  the share of time that a role spends working
  BLOCKED  ▒  the share that it waits for downstream roles (backpressure)
  IDLE     ·  the share that it waits for input
  LAG         the input of a tap that is not acked yet
  CREDIT      with --verbose: records queued at the receivers, and how many the receivers allow
  CPU         the usage of a node and its programs; 100 % is one core

weir status --help explains the other columns.`,
		Example:           "  weir top\n  weir top enrich --once --json | jq '.roles[0]'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: newNameCompleter(pipelineNames),
	}
	client := newNodeClient(cmd, "print JSON, one line per update")
	cmd.Flags().BoolVar(&once, "once", false, "print once and exit")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "also show the columns for debugging")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		w := cmd.OutOrStdout()
		fullScreen := terminal.IsInteractive(w) && !once && !client.asJSON
		v := liveView{asJSON: client.asJSON, addr: client.addr, render: func(ctx context.Context) (string, error) {
			report, err := fetchBottlenecks(ctx, client.addr, args)
			if err != nil {
				return "", err
			}
			b := new(strings.Builder)
			switch columns, rows := terminal.Size(w); {
			case client.asJSON:
				err = writeJSON(b, report, false)
			case fullScreen:
				text := terminal.WordWrap(formatBottlenecks(report), columns) + formatLoadTables(report, verbose)
				b.WriteString(terminal.FirstLines(text, rows-1) + "q quits")
			default:
				b.WriteString(formatBottlenecks(report) + formatLoadTables(report, verbose))
			}
			return b.String(), err
		}}
		if once {
			return v.printOnce(cmd.Context(), w)
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		if fullScreen {
			// Switch to the alternate screen now, and back on return. Typing q calls stop.
			defer terminal.EnterFullScreen(terminal.Unwrap(w), stop)()
		}
		if err := v.watch(ctx, w, cmd.ErrOrStderr()); !errors.Is(err, exitcode.ErrInterrupted) {
			return err
		}
		return nil
	})
	return cmd
}

// formatLoadTables formats the tables of roles, edges and nodes from the report of "weir why". The names of roles and
// edges are prefixed with that of their pipeline, unless there is only one.
func formatLoadTables(report api.Why, verbose bool) string {
	qualify := func(pipeline, name string) string {
		if len(report.Limits) == 1 { // Limits has one entry for each pipeline, which names its bottleneck.
			return name
		}
		return pipeline + "/" + name
	}
	columns := []string{"ROLE", ">NODES", ">LINES/S", ">BUSY", ">BLOCKED", ">IDLE", ""}        // ">" right-aligns a column.
	if slices.ContainsFunc(report.Roles, func(r api.RoleLoad) bool { return r.Lag.Known() }) { // Lag is a tap's unacked input.
		columns = append(columns, ">LAG")
	}
	roles := terminal.NewTable(columns...)
	for _, r := range report.Roles {
		if r.Nodes == 0 {
			roles.AddRow(qualify(r.Pipeline, r.Role), "0", "-", "-", "-", "-")
			continue
		}
		row := []string{
			qualify(r.Pipeline, r.Role), strconv.Itoa(r.Nodes), api.Decimal(r.LinesPerSecond),
			api.Percent(r.Busy), api.Percent(r.Blocked), api.Percent(r.Idle), formatLoadBar(r.Busy, r.Blocked),
		}
		if r.Lag.Known() {
			row = append(row, r.Lag.Amount())
		}
		roles.AddRow(row...)
	}
	// The last column of the edges and of the nodes is shown only with --verbose.
	visible := func(cells ...string) []string {
		if verbose {
			return cells
		}
		return cells[:len(cells)-1]
	}
	edges := terminal.NewTable(visible("EDGE", ">RECORDS/S", ">IN FLIGHT", ">REDELIVERED", ">DROPPED", ">CREDIT")...)
	for _, e := range report.Edges {
		edges.AddRow(visible(qualify(e.Pipeline, e.From+" -> "+e.To), formatCount(uint64(math.Round(e.PerSecond))), formatCount(uint64(e.InflightRecords)),
			formatCount(e.RedeliveredTotal), formatCount(e.DroppedTotal), fmt.Sprintf("%d/%d", e.CreditUsed, e.CreditLimit))...)
	}
	nodes := terminal.NewTable(visible("NODE", ">CPU", ">RSS", ">BUFFERED", ">LIMIT")...)
	for _, n := range report.Nodes {
		nodes.AddRow(visible(n.ID, api.Percent(n.CPU), api.Size(n.RSSBytes), api.Size(n.HeldBytes), api.Size(n.MemoryBytes))...)
	}
	b := new(strings.Builder)
	writeTable(b, roles)
	writeTable(b, edges)
	writeTable(b, nodes)
	return b.String()
}

// formatLoadBar returns a bar that shows the fractions of time for which a role was busy, blocked by backpressure, and
// idle.
func formatLoadBar(busy, blocked float64) string {
	cells := func(fraction float64) int { return min(max(int(math.Round(fraction*loadBarWidth)), 0), loadBarWidth) }
	busyCells, nonIdleCells := cells(busy), max(cells(busy), cells(busy+blocked))
	return strings.Repeat("█", busyCells) + strings.Repeat("▒", nonIdleCells-busyCells) + strings.Repeat("·", loadBarWidth-nonIdleCells)
}

// formatRoleBars returns a utilization bar for each role of p, covering the time between two statuses. While a pipeline
// runs in a terminal, the bars are shown below the line that reports its progress.
func formatRoleBars(before, after api.Status, p api.Pipeline) string {
	t := terminal.NewTable("", "", ">", ">")
	for _, name := range p.Roles {
		var busy, blocked, idle float64
		for _, r := range after.Roles {
			for _, old := range before.Roles {
				if r.Pipeline == p.Name && r.Role == name && old.Pipeline == p.Name && old.Role == name && old.Node == r.Node {
					busy += r.BusySeconds - old.BusySeconds
					blocked += r.BlockedSeconds - old.BlockedSeconds
					idle += r.IdleSeconds - old.IdleSeconds
				}
			}
		}
		if total := busy + blocked + idle; total > 0 {
			busy, blocked = busy/total, blocked/total
		}
		t.AddRow(name, formatLoadBar(busy, blocked), fmt.Sprintf("busy %5s", api.Percent(busy)), fmt.Sprintf("blocked %5s", api.Percent(blocked)))
	}
	b := new(strings.Builder)
	t.Render(b, "  ")
	return strings.TrimSuffix(b.String(), "\n") // The table's empty header row supplies the leading newline.
}
