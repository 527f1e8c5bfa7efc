package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

// statusHelp explains the columns of a status.
const statusHelp = `
  LINES, RECORDS IN   what the taps read since their nodes started; a record is a line or a block of lines
  LINES, RECORDS OUT  what the sinks wrote since their nodes started
  DUPLICATES          records that a sink got a second time, after a fault, and dropped
  LAG                 input that is not acked yet; -: not known; a pipeline is behind if that is more than 10 seconds of work
  PARTITION, READ BY  a part of a tap's input whose read position the cluster stores, and the node that reads it
  READ, ACKED         records of the partition since the nodes started: read, and acknowledged end to end
  CALLS               lines or requests that a costly role has given its program or endpoint
  REPEATED            calls beyond the first for the same input; after the loss of a node, an upper bound
  REMEMBERED          calls that were not made, since their answers were stored
  LINKS               pairs of nodes that the edge connects
  RECORDS             records handed to the edge
  REDELIVERED         how many of these records were sent again, to another node
  IN FLIGHT           records that were sent and are not acked yet
  P99                 the time from sending a record until it is processed, at the 99th percentile
  RATIO               bytes sent to other nodes before compression, divided by those after it
  STATE               alive, draining, suspect (does not answer), dead, left
  VOTE                leads: the orchestrator; votes: elects it; lost: restarted without its vote; -: neither
  HELD, OF            bytes of records that the node keeps until they are acked, and the most that it may keep
  RSS                 the memory of the node's process, without its programs`

// statusConfig is what status was asked to do.
type statusConfig struct {
	Addr  string
	JSON  bool
	Watch bool
	Nodes bool // nothing but the nodes
}

func newStatus() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the pipelines, edges and nodes of a running cluster",
		Long: `status shows the whole cluster. It asks a local node through its Unix socket. From another machine, give the --http
address of a node as --addr.` + "\n" + statusHelp,
		Example: "  weir status --watch\n  weir status nodes\n  weir status --json | jq .pipelines",
		Args:    cobra.NoArgs,
	}
	cmd.AddCommand(newStatusNodes(), newStatusLeader())
	cfg.addTo(cmd)
	return cmd
}

func newStatusNodes() *cobra.Command {
	cfg := statusConfig{Nodes: true}
	cmd := &cobra.Command{
		Use:     "nodes",
		Short:   "Show only the nodes",
		Long:    `nodes shows the table of nodes of weir status. It adds a HASH of each node's copy of the cluster's state.`,
		Example: "  weir status nodes --watch",
		Args:    cobra.NoArgs,
	}
	cfg.addTo(cmd)
	return cmd
}

// addTo makes cmd show what cfg says.
func (cfg *statusConfig) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	addAddr(flags, &cfg.Addr)
	flags.BoolVar(&cfg.JSON, "json", false, "print JSON; with --watch, a line each time")
	flags.BoolVarP(&cfg.Watch, "watch", "w", false, "show it every second until Ctrl-C")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		v := view{cfg.text, cfg.JSON}
		if cfg.Watch {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return v.watch(ctx, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return v.show(cmd.Context(), cmd.OutOrStdout())
	})
}

// text asks a node and returns what to show.
func (cfg *statusConfig) text(ctx context.Context) (string, error) {
	st, err := askStatus(ctx, cfg.Addr)
	if err != nil {
		return "", err
	}
	b := new(strings.Builder)
	switch {
	case cfg.JSON:
		var what any = st
		if cfg.Nodes {
			what = st.Nodes
		}
		err = writeJSON(b, what, !cfg.Watch)
	case cfg.Nodes:
		writeNodes(b, st, true)
		return strings.TrimPrefix(b.String(), "\n"), nil
	default:
		err = writeStatus(b, st)
	}
	return b.String(), err
}

// writeStatus shows a status to a person.
func writeStatus(w io.Writer, st api.Status) error {
	b := new(strings.Builder)
	fmt.Fprintf(b, "cluster %.8s, %s\n", st.Cluster, leadership(st))
	writeHandover(b, st.Elections)
	writeRisks(b, st.Risks)
	writeSickDisks(b, st.SickDisks)
	writePipelines(b, st.Pipelines)
	for _, p := range st.Pipelines {
		writeSchedule(b, p)
	}
	writeTaps(b, st.Pipelines)
	writeCalls(b, st.Pipelines)
	writeShards(b, st.Pipelines)
	writeEdges(b, st.Edges)
	writeNodes(b, st, false)
	_, err := io.WriteString(w, b.String())
	return err
}

// leadership says who leads, or that nobody can, and which pipelines run without a leader.
func leadership(st api.Status) string {
	there := len(st.VotersThere)
	switch {
	case len(st.Voters) == 0:
		return "no cluster yet: it waits for one of its seeds, for all nodes of --expect, or else for weir cluster init"
	case !st.Quorum:
		return fmt.Sprintf("NO QUORUM (%d/%d voters): %sgraph frozen", there, len(st.Voters), flowing(st))
	case st.Leader == "":
		return "no leader yet"
	}
	return fmt.Sprintf("%s leads, %d of %d voters alive", st.Leader, there, len(st.Voters))
}

// flowing says in which pipelines data flows without a leader.
func flowing(st api.Status) string {
	var runs, waits []string
	for _, p := range st.Pipelines {
		switch p.State {
		case "running":
			runs = append(runs, p.Name)
		case "waiting":
			waits = append(waits, p.Name)
		}
	}
	switch {
	case len(runs) > 0 && len(waits) > 0:
		return fmt.Sprintf("data flows on in %s, not in %s, ", strings.Join(runs, ", "), strings.Join(waits, ", "))
	case len(runs) > 0:
		return "data flows on, "
	case len(waits) > 0:
		return "data waits, "
	}
	return ""
}

// writeTable writes a table below a blank line, unless it has no rows.
func writeTable(b *strings.Builder, t *terminal.Table) {
	if !t.IsEmpty() {
		b.WriteByte('\n')
		t.Render(b, "")
	}
}

func writePipelines(b *strings.Builder, ps []api.Pipeline) {
	if len(ps) == 0 {
		b.WriteString("\nno pipeline yet\n")
		return
	}
	columns := withLag(ps, "PIPELINE", "STATE", ">LINES IN", ">LINES OUT", ">RECORDS IN", ">RECORDS OUT", ">DUPLICATES")
	t := terminal.NewTable(columns...)
	for _, p := range ps {
		state := p.State
		endless := func(r api.RoleLag) bool { return r.Lag.Far && r.Lag.Total == 0 }
		if state == "running" && slices.ContainsFunc(p.RoleLags, endless) {
			state += " (behind)"
		}
		row := []string{
			p.Name, state, count(p.LinesIn), count(p.LinesOut), count(p.RecordsIn), count(p.RecordsOut), count(p.Duplicates), lagText(p.Lag),
		}
		t.AddRow(row[:len(columns)]...)
	}
	writeTable(b, t)
	for _, p := range ps {
		if p.Reason != "" {
			fmt.Fprintf(b, "%s %s: %s\n", p.Name, p.State, terminal.Sanitize(p.Reason))
		}
		if p.State == "failed" && p.GoesOn && p.Schedule != nil && len(p.Schedule.Runs) > 0 && p.Schedule.Runs[0].Job == "" {
			fmt.Fprintf(b, "%s: its next run tries again, and weir trigger %[1]s starts one now\n", p.Name)
		} else if p.State == "failed" && p.GoesOn {
			fmt.Fprintf(b, "%s: when that is mended, weir apply FILE starts it again; its taps resume where they were\n", p.Name)
		} else if p.State == "failed" {
			fmt.Fprintf(b, "%s: when that is mended, weir apply FILE starts it again; its taps read from the start\n", p.Name)
		}
		for _, w := range p.Watermarks {
			fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(w.Text))
		}
		for _, r := range p.RoleLags {
			unfinished := r.Lag.Total > 0 && r.Lag.Behind > 0
			if r.Lag.Far || unfinished || r.Error != "" {
				fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(r.Text))
			}
		}
		writeCountedSince(b, p)
		writeIdle(b, p)
		for _, d := range p.Dead {
			name := p.Name + "/" + d.Role
			fmt.Fprintf(b, "%s: dead letters: %s: weir dead list %s\n", name, count(uint64(d.Letters)), name)
		}
		writeSick(b, p.Name, p.Sick)
		writeAside(b, "", p)
		writeRepeats(b, p.Name+": ", p.Nondeterministic)
		for _, m := range p.Missing {
			fmt.Fprintf(b, "%s: %s\n", p.Name, missingText(m))
		}
		if len(p.Ending) > 0 {
			fmt.Fprintf(b, "%s: ending, with what is in flight there: %s\n", p.Name, strings.Join(p.Ending, ", "))
		}
	}
}

// writeCountedSince explains totals that a restart has made incomplete.
func writeCountedSince(b *strings.Builder, p api.Pipeline) {
	var parts []string
	if p.InSinceMS != 0 {
		parts = append(parts, "IN since "+when(p.InSinceMS))
	}
	if p.OutSinceMS != 0 {
		parts = append(parts, "OUT since "+when(p.OutSinceMS))
	}
	if len(parts) > 0 {
		fmt.Fprintf(b, "%s: counts begin again when a node restarts, and are complete for %s\n", p.Name, strings.Join(parts, ", and for "))
	}
}

// withLag returns the columns of a table, and one for the lag if a tap measures it.
func withLag(ps []api.Pipeline, columns ...string) []string {
	if slices.ContainsFunc(ps, func(p api.Pipeline) bool { return len(p.RoleLags) > 0 }) {
		return append(columns, ">LAG")
	}
	return columns
}

// lagText writes lags of several units.
func lagText(lags []api.Lag) string {
	var amounts []string
	for _, l := range lags {
		amounts = append(amounts, l.Amount())
	}
	return cmp.Or(strings.Join(amounts, ", "), "-")
}

// writeTaps shows the partitions that the log keeps the places of.
func writeTaps(b *strings.Builder, ps []api.Pipeline) {
	columns := withLag(ps, "PARTITION", "READ BY", ">READ", ">ACKED", "STATE")
	t := terminal.NewTable(columns...)
	for _, p := range ps {
		for _, tap := range p.Taps {
			if tap.Claim == 0 {
				continue
			}
			state := "reads"
			switch {
			case tap.Done:
				state = "done"
			case tap.Node == "":
				state = "waits"
			}
			row := []string{p.Name + "/" + tap.Role + " " + tap.Partition, cmp.Or(tap.Node, "-"), count(tap.Read), count(tap.Acked), state}
			t.AddRow(append(row, tap.Lag.Amount())[:len(columns)]...)
		}
	}
	writeTable(b, t)
}

func writeEdges(b *strings.Builder, es []api.Edge) {
	columns := []string{"EDGE", ">LINKS", ">RECORDS", ">REDELIVERED", ">IN FLIGHT", ">P99"}
	if slices.ContainsFunc(es, func(e api.Edge) bool { return e.CompressionRatio > 0 }) {
		columns = append(columns, ">RATIO")
	}
	t := terminal.NewTable(columns...)
	for _, e := range es {
		ratio := "-"
		if e.CompressionRatio > 0 {
			ratio = fmt.Sprintf("%.1f", e.CompressionRatio)
		}
		row := []string{
			fmt.Sprintf("%s/%s -> %s", e.Pipeline, e.From, e.To), strconv.Itoa(e.Links), count(e.RecordsTotal), count(e.RedeliveredTotal),
			strconv.FormatInt(e.InflightRecords, 10), micros(e.P99US), ratio,
		}
		t.AddRow(row[:len(columns)]...)
	}
	writeTable(b, t)
	for _, e := range es {
		writeKey(b, e)
		if e.DroppedTotal > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: lossy, and has dropped %s\n", e.Pipeline, e.From, e.To, plural(e.DroppedTotal, "record"))
		}
		if e.RetryRecords > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: %d records wait to be tried again\n", e.Pipeline, e.From, e.To, e.RetryRecords)
		}
		if e.SuspectRecords > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: %d records that a node died with go on one at a time\n", e.Pipeline, e.From, e.To, e.SuspectRecords)
		}
	}
}

// writeKey says which node has how many of the keys of an edge.
func writeKey(b *strings.Builder, e api.Edge) {
	if e.Key == "" {
		return
	}
	var owners []string
	for _, node := range slices.Sorted(maps.Keys(e.Slots)) {
		owners = append(owners, fmt.Sprintf("%s %d", cmp.Or(node, "no node"), e.Slots[node]))
	}
	fmt.Fprintf(b, "%s/%s -> %s: by %s, slots: %s", e.Pipeline, e.From, e.To, e.Key, strings.Join(owners, ", "))
	if e.WaitingSlots > 0 {
		fmt.Fprintf(b, "; %d wait for their node", e.WaitingSlots)
	}
	if e.NoKeyLines > 0 {
		fmt.Fprintf(b, "; no key: %s lines", count(e.NoKeyLines))
	}
	b.WriteByte('\n')
}

// writeNodes lists the nodes; where there is one pipeline their roles go without its name.
func writeNodes(b *strings.Builder, st api.Status, withHashes bool) {
	ns, only := st.Nodes, ""
	if len(st.Pipelines) == 1 {
		only = st.Pipelines[0].Name + "/"
	}
	head := []string{"NODE", "STATE", "ROLES", "VOTE", ">HELD", ">OF", ">RSS", ">PID", "ADDRESS"}
	tagged := slices.ContainsFunc(ns, func(n api.Node) bool { return len(n.Tags) > 0 })
	if tagged {
		head = append(head, "TAGS")
	}
	hashed := withHashes && slices.ContainsFunc(ns, func(n api.Node) bool { return n.StateHash != "" })
	if hashed {
		head = append(head, "HASH")
	}
	t := terminal.NewTable(head...)
	for _, n := range ns {
		vote := "-"
		switch {
		case n.VoteLost:
			vote = "lost"
		case n.Leader && st.Quorum: // Without a quorum, the log names the last leader.
			vote = "leads"
		case n.Voter:
			vote = "votes"
		}
		var roles []string
		for _, r := range n.Roles {
			roles = append(roles, strings.TrimPrefix(r, only))
		}
		row := []string{
			n.ID, n.State, cmp.Or(strings.Join(roles, ","), "-"), vote, api.Size(n.HeldBytes), api.Size(n.MemoryBytes), api.Size(n.RSSBytes),
			strconv.Itoa(n.PID), n.Addr,
		}
		if tagged {
			row = append(row, cmp.Or(strings.Join(n.Tags, ","), "-"))
		}
		if hashed {
			row = append(row, fmt.Sprintf("%.8s", cmp.Or(n.StateHash, "-")))
		}
		t.AddRow(row...)
	}
	b.WriteByte('\n')
	t.Render(b, "")
}

const (
	// watchEvery is how often a view is shown.
	watchEvery = time.Second
	// clearScreen moves a terminal's cursor to its first place and wipes all behind it.
	clearScreen = "\x1b[H\x1b[2J"
)

// view is something that is shown once, or each second.
type view struct {
	text func(context.Context) (string, error)
	json bool
}

// show shows the view once.
func (v view) show(ctx context.Context, w io.Writer) error {
	text, err := v.text(ctx)
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	return err
}

// watch shows the view again and again until ctx is done. A node that does not answer may
// come back: what is wrong is shown in place of the view, or beside the JSON.
func (v view) watch(ctx context.Context, w, errs io.Writer) error {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	before, between := "", "\n"
	switch {
	case v.json:
		between = ""
	case terminal.IsInteractive(w):
		before, between = clearScreen, clearScreen
	}
	for ; ; before = between {
		text, err := v.text(ctx)
		refused, _ := errors.AsType[*api.Error](err)
		switch {
		case ctx.Err() != nil:
			return exitcode.ErrInterrupted
		case errors.Is(err, api.ErrAddress), refused != nil && refused.Status < http.StatusInternalServerError && !refused.Temporary():
			return err
		case err != nil && v.json:
			fmt.Fprintf(errs, "weir: %v; asking again\n", err)
		case err != nil:
			text = fmt.Sprintf("%v; asking again\n", err)
		}
		if _, ok := w.(terminal.SafeWriter); ok {
			text = terminal.Sanitize(text)
		}
		// One write for each block: whoever reads a pipe gets it whole, and a terminal does not flicker.
		if _, err := io.WriteString(terminal.Unwrap(w), before+text); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return exitcode.ErrInterrupted
		}
	}
}
