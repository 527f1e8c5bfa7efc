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
	"weir/internal/exitcode"
	"weir/node/api"
)

// barCells is how wide the bar of a role is, in characters.
const barCells = 20

func newTop() *cobra.Command {
	var once bool
	cmd := &cobra.Command{
		Use:   "top [PIPELINE]",
		Short: "Show the load of roles, edges and nodes, live",
		Long: `top shows the output of weir why and the underlying figures, updated every second. Press q or Ctrl-C to quit.

  BUSY     █  the share of time that a role spends working
  BLOCKED  ▒  the share that it waits for downstream roles (backpressure)
  IDLE     ·  the share that it waits for input
  LAG         the input of a tap that is not acked yet
  CREDIT      records that wait at the receivers, and how many these allow
  CPU         the usage of a node and its programs; 100 % is one core

weir status --help explains the other columns.`,
		Example:           "  weir top\n  weir top enrich --once --json | jq '.roles[0]'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeNames(pipelineNames),
	}
	client := newClient(cmd, "print JSON, a line each time")
	cmd.Flags().BoolVar(&once, "once", false, "show it once, and end")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		w := cmd.OutOrStdout()
		live := terminal.IsInteractive(w) && !once && !client.json
		v := view{json: client.json, text: func(ctx context.Context) (string, error) {
			why, err := askWhy(ctx, client.addr, args)
			if err != nil {
				return "", err
			}
			b := new(strings.Builder)
			switch columns, rows := terminal.Size(w); {
			case client.json:
				err = writeJSON(b, why, false)
			case live:
				b.WriteString(terminal.FirstLines(terminal.WordWrap(limitsText(why), columns)+loadText(why), rows-1) + "q quits")
			default:
				b.WriteString(limitsText(why) + loadText(why))
			}
			return b.String(), err
		}}
		if once {
			return v.show(cmd.Context(), w)
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		if live {
			defer terminal.EnterFullScreen(terminal.Unwrap(w), stop)()
		}
		if err := v.watch(ctx, w, cmd.ErrOrStderr()); !errors.Is(err, exitcode.ErrInterrupted) {
			return err
		}
		return nil
	})
	return cmd
}

// loadText is the tables of roles, edges and nodes. Where there is one pipeline, they go without its name.
func loadText(why api.Why) string {
	named := func(pipeline, part string) string {
		if len(why.Limits) == 1 {
			return part
		}
		return pipeline + "/" + part
	}
	columns := []string{"ROLE", ">NODES", ">RECORDS/S", ">BUSY", ">BLOCKED", ">IDLE", ""}
	if slices.ContainsFunc(why.Roles, func(r api.RoleLoad) bool { return r.Lag.Known() }) {
		columns = append(columns, ">LAG")
	}
	roles := terminal.NewTable(columns...)
	for _, r := range why.Roles {
		if r.Nodes == 0 {
			roles.AddRow(named(r.Pipeline, r.Role), "0", "-", "-", "-", "-")
			continue
		}
		row := []string{
			named(r.Pipeline, r.Role), strconv.Itoa(r.Nodes), count(uint64(math.Round(r.PerSecond))),
			api.Percent(r.Busy), api.Percent(r.Blocked), api.Percent(r.Idle), bar(r.Busy, r.Blocked),
		}
		if r.Lag.Known() {
			row = append(row, r.Lag.Amount())
		}
		roles.AddRow(row...)
	}
	edges := terminal.NewTable("EDGE", ">RECORDS/S", ">IN FLIGHT", ">CREDIT", ">REDELIVERED", ">DROPPED")
	for _, e := range why.Edges {
		edges.AddRow(named(e.Pipeline, e.From+" -> "+e.To), count(uint64(math.Round(e.PerSecond))), count(uint64(e.InflightRecords)),
			fmt.Sprintf("%d/%d", e.CreditUsed, e.CreditLimit), count(e.RedeliveredTotal), count(e.DroppedTotal))
	}
	nodes := terminal.NewTable("NODE", ">CPU", ">RSS", ">HELD", ">OF")
	for _, n := range why.Nodes {
		nodes.AddRow(n.ID, api.Percent(n.CPU), api.Size(n.RSSBytes), api.Size(n.HeldBytes), api.Size(n.MemoryBytes))
	}
	b := new(strings.Builder)
	writeTable(b, roles)
	writeTable(b, edges)
	writeTable(b, nodes)
	return b.String()
}

// bar draws the shares of its time that a role is busy and blocked.
func bar(busy, blocked float64) string {
	cells := func(share float64) int { return min(max(int(math.Round(share*barCells)), 0), barCells) }
	working, used := cells(busy), max(cells(busy), cells(busy+blocked))
	return strings.Repeat("█", working) + strings.Repeat("▒", used-working) + strings.Repeat("·", barCells-used)
}

// roleBars has a line for each role of a pipeline: how it spent its time from one status to a later one.
func roleBars(before, now api.Status, p api.Pipeline) string {
	t := terminal.NewTable("", "", ">", ">")
	for _, name := range p.Roles {
		var busy, blocked, idle float64
		for _, r := range now.Roles {
			for _, old := range before.Roles {
				if r.Pipeline == p.Name && r.Role == name && old.Pipeline == p.Name && old.Role == name && old.Node == r.Node {
					busy += r.BusySeconds - old.BusySeconds
					blocked += r.BlockedSeconds - old.BlockedSeconds
					idle += r.IdleSeconds - old.IdleSeconds
				}
			}
		}
		if all := busy + blocked + idle; all > 0 {
			busy, blocked = busy/all, blocked/all
		}
		t.AddRow(name, bar(busy, blocked), fmt.Sprintf("busy %5s", api.Percent(busy)), fmt.Sprintf("blocked %5s", api.Percent(blocked)))
	}
	b := new(strings.Builder)
	t.Render(b, "  ")
	return strings.TrimSuffix(b.String(), "\n") // the empty head ends the line above
}
