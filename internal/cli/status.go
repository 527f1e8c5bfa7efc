package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/node/api"
	"weir/topology"
)

// statusHelp explains the columns of "weir status".
const statusHelp = `
  LINES, RECORDS IN   what the taps read since their nodes started; a record is a line or a block of lines
  LINES, RECORDS OUT  what the sinks wrote since their nodes started
  DUPLICATES          records that a sink got a second time, after a fault, and dropped
  LAG                 input that is not acked yet; -: not known; a pipeline is behind if that is more than 10 seconds of work
  PARTITION, READ BY  a part of a tap's input whose read position the cluster stores, and the node that reads it
  READ, ACKED         records of the partition since the nodes started: read, and acknowledged end to end
  CALLS               lines or requests that a costly role has given its program or endpoint
  REPEATED            calls beyond the first for the same input; after the loss of a node, an upper bound
  REMEMBERED          calls that were not made, since their responses were stored
  LINKS               pairs of nodes that the edge connects
  RECORDS             records handed to the edge
  REDELIVERED         how many of these records were sent again, to another node
  IN FLIGHT           records that were sent and are not acked yet
  P99                 the time from sending a record until it is processed, at the 99th percentile
  STATE               alive, draining, suspect (does not respond), dead, left
  VOTE                leads: the leader; votes: elects it; lost: restarted without its vote; -: neither
  BUFFERED            the memory used by records that the node has sent and that are not acked yet
  RSS                 the memory of the node's process, without its programs

With --verbose:

  CLAIM               a number that increases each time the partition is assigned to a node
  COMPRESSION         bytes sent to other nodes before compression, divided by those after it
  LIMIT               the maximum for BUFFERED, which --memory sets
  STATE HASH          a checksum of the node's copy of the cluster state; nodes that are in sync have the same one`

// statusConfig holds the flags of "weir status" and "weir status nodes".
type statusConfig struct {
	Addr    string
	JSON    bool
	Watch   bool
	Verbose bool // add the columns that are only needed for debugging
	Nodes   bool // show only the table of nodes
}

// newStatusCommand returns "weir status". It fetches an api.Status, which describes the entire cluster, from any one
// node, and prints it as a series of tables or as JSON.
func newStatusCommand() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the pipelines, edges and nodes of a running cluster",
		Long: `status shows the whole cluster. It asks a local node through its Unix socket. From another machine, give the --http
address of a node as --addr.` + "\n" + statusHelp,
		Example: "  weir status --watch\n  weir status nodes\n  weir status --json | jq .pipelines",
		Args:    cobra.NoArgs,
	}
	cmd.AddCommand(newStatusNodesCommand(), newStatusLeaderCommand(), newStatusNetworkCommand())
	cfg.setUpCommand(cmd)
	return cmd
}

func newStatusNodesCommand() *cobra.Command {
	cfg := statusConfig{Nodes: true}
	cmd := &cobra.Command{
		Use:     "nodes",
		Short:   "Show only the nodes",
		Long:    `nodes shows the table of nodes of weir status. weir status --help explains the columns.`,
		Example: "  weir status nodes --watch",
		Args:    cobra.NoArgs,
	}
	cfg.setUpCommand(cmd)
	return cmd
}

// setUpCommand adds the flags to cmd, and a RunE that prints the status once or, with --watch, repeatedly.
func (cfg *statusConfig) setUpCommand(cmd *cobra.Command) {
	flags := cmd.Flags()
	addAddrFlag(flags, &cfg.Addr)
	flags.BoolVar(&cfg.JSON, "json", false, "print JSON; with --watch, one line per update")
	flags.BoolVarP(&cfg.Watch, "watch", "w", false, "refresh every second until Ctrl-C")
	flags.BoolVarP(&cfg.Verbose, "verbose", "v", false, "also show the columns for debugging")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		view := liveView{cfg.fetchAndFormat, cfg.JSON, cfg.Addr} // prints the text once, or refreshes it every second
		if cfg.Watch {
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return view.watch(ctx, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return view.printOnce(cmd.Context(), cmd.OutOrStdout())
	})
}

// fetchAndFormat fetches the status from a node and formats it as the flags specify.
func (cfg *statusConfig) fetchAndFormat(ctx context.Context) (string, error) {
	addr, warning, err := resolveLocalCluster(ctx, cfg.Addr)
	if err != nil {
		return "", err
	}
	st, err := api.Get(ctx, addr)
	if err != nil {
		return "", err
	}
	b := new(strings.Builder)
	switch {
	case cfg.JSON:
		var value any = st
		if cfg.Nodes {
			value = st.Nodes
		}
		err = writeJSON(b, value, !cfg.Watch) // indented, unless --watch needs each status on one line
	case cfg.Nodes:
		cfg.writeNodes(b, st)
		return strings.TrimPrefix(b.String(), "\n") + warning, nil
	default:
		err = cfg.writeStatus(b, st)
		b.WriteString(warning)
	}
	return b.String(), err
}

// writeStatus writes st as human-readable text.
func (cfg *statusConfig) writeStatus(w io.Writer, st api.Status) error {
	b := new(strings.Builder)
	fmt.Fprintf(b, "cluster %.8s, %s\n", st.Cluster, formatLeadership(st))
	writeReleases(b, st.Nodes)
	writeStepDownReason(b, st.Elections)
	writeFailureRisks(b, st.Risks) // machines or zones that are a single point of failure
	writeUnhealthyDisks(b, st.SickDisks)
	writeWrongClocks(b, st.Nodes)
	writePipelines(b, st.Pipelines)
	for _, p := range st.Pipelines {
		writeSchedule(b, p)
	}
	writePartitions(b, st.Pipelines, cfg.Verbose)
	writeCallStats(b, st.Pipelines) // the columns CALLS, REPEATED and REMEMBERED of statusHelp
	writeShards(b, st.Pipelines)
	writeEdges(b, st.Edges, cfg.Verbose)
	cfg.writeNodes(b, st)
	_, err := io.WriteString(w, b.String())
	return err
}

// formatLeadership names the leader or explains why there is none. Without a quorum, it also says which pipelines keep
// running.
func formatLeadership(st api.Status) string {
	liveVoters := len(st.VotersThere) // the voters that responded and can still vote
	switch {
	case len(st.Voters) == 0:
		return "no cluster yet: waiting for a --join address to respond, for all --expect nodes, or for weir cluster init"
	case !st.Quorum:
		return fmt.Sprintf("NO QUORUM (%d/%d voters): %sgraph frozen", liveVoters, len(st.Voters), formatDataFlow(st))
	case st.Leader == "":
		return "no leader yet"
	}
	return fmt.Sprintf("%s leads, %d of %d voters alive", st.Leader, liveVoters, len(st.Voters))
}

// formatDataFlow says in which pipelines records still flow while there is no quorum.
func formatDataFlow(st api.Status) string {
	var running, waiting []string
	for _, p := range st.Pipelines {
		switch p.State {
		case "running":
			running = append(running, p.Name)
		case "waiting":
			waiting = append(waiting, p.Name)
		}
	}
	switch {
	case len(running) > 0 && len(waiting) > 0:
		return fmt.Sprintf("data still flows in %s, not in %s, ", strings.Join(running, ", "), strings.Join(waiting, ", "))
	case len(running) > 0:
		return "data still flows, "
	case len(waiting) > 0:
		return "data is waiting, "
	}
	return ""
}

// writePipelines writes the table of pipelines, followed by the warnings and hints for each of them.
func writePipelines(b *strings.Builder, pipelines []api.Pipeline) {
	if len(pipelines) == 0 {
		b.WriteString("\nno pipeline yet\n")
		return
	}
	// A leading ">" right-aligns a column.
	columns := withLagColumn(pipelines, "PIPELINE", "STATE", ">LINES IN", ">LINES OUT", ">RECORDS IN", ">RECORDS OUT", ">DUPLICATES")
	t := terminal.NewTable(columns...)
	for _, p := range pipelines {
		state := p.State
		// Lag.Far is set if a tap's unacked input is more than 10 seconds of work. Lag.Total is the size of bounded input, and 0
		// for unbounded input. Only a lag in unbounded input marks the pipeline as behind.
		isLagging := func(r api.RoleLag) bool { return r.Lag.Far && r.Lag.Total == 0 }
		if state == "running" && slices.ContainsFunc(p.RoleLags, isLagging) {
			state += " (behind)"
		}
		row := []string{
			p.Name, state, formatCount(p.LinesIn), formatCount(p.LinesOut), formatCount(p.RecordsIn), formatCount(p.RecordsOut),
			formatCount(p.Duplicates), formatLags(p.Lag),
		}
		t.AddRow(row[:len(columns)]...)
	}
	writeTable(b, t)
	for _, p := range pipelines {
		if p.Reason != "" {
			fmt.Fprintf(b, "%s %s: %s\n", p.Name, p.State, terminal.Sanitize(p.Reason))
		}
		// Resumes means that a failed pipeline resumes from its checkpoints instead of starting over.
		//
		// Each run of a cron schedule either submits a job, or starts the taps, in which case the run's Job is empty. A schedule
		// that starts the taps also restarts a failed pipeline at its next run.
		if p.State == "failed" && p.Resumes && p.Schedule != nil && len(p.Schedule.Runs) > 0 && p.Schedule.Runs[0].Job == "" {
			fmt.Fprintf(b, "%s: its next run tries again, and weir trigger %[1]s starts one now\n", p.Name)
		} else if p.State == "failed" && p.Resumes {
			fmt.Fprintf(b, "%s: when that is fixed, weir apply FILE starts it again; its taps resume where they were\n", p.Name)
		} else if p.State == "failed" {
			fmt.Fprintf(b, "%s: when that is fixed, weir apply FILE starts it again; its taps read from the start\n", p.Name)
		}
		if p.ReadsFiles {
			in, out := formatAmounts(p)
			fmt.Fprintf(b, "%s: %s, %s\n", p.Name, in, out)
		}
		if p.LongestFile != nil {
			fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(p.LongestFile.Text))
		}
		for _, w := range p.Watermarks {
			fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(w.Text))
		}
		for _, r := range p.RoleLags {
			unfinished := r.Lag.Total > 0 && r.Lag.Behind > 0 // Behind is how much of this bounded input is not yet acked.
			if r.Lag.Far || unfinished || r.Error != "" {
				fmt.Fprintf(b, "%s: %s\n", p.Name, terminal.Sanitize(r.Text))
			}
		}
		writeCounterResetNotice(b, p)
		writeIdleReasons(b, p)
		writeCodeVersions(b, p)
		for _, d := range p.Dead {
			name := p.Name + "/" + d.Role
			fmt.Fprintf(b, "%s: dead letters: %s: weir dead list %s\n", name, formatCount(uint64(d.Letters)), name)
		}
		writeUnhealthyNodes(b, p.Name, p.Unhealthy)
		writeSkippedInput(b, "", p)
		if p.EmptyGets > 0 {
			fmt.Fprintf(b, "%s: GET requests, which make no record: %d\n", p.Name, p.EmptyGets)
		}
		// Warn of records that may be stored twice, because a retry gave different output.
		writeNondeterminismWarning(b, p.Name+": ", p.Nondeterministic)
		for _, m := range p.Missing { // fields that the pipeline reads, but that most lines did not have
			fmt.Fprintf(b, "%s: %s\n", p.Name, formatMissingField(m))
		}
		if len(p.Ending) > 0 { // Ending lists the edges and roles that an edit has removed, and that are still draining.
			fmt.Fprintf(b, "%s: removed, but still draining: %s\n", p.Name, strings.Join(p.Ending, ", "))
		}
	}
}

// writeCounterResetNotice prints the times since which the IN and OUT totals of a pipeline are counted, if a node
// restart has reset some of the counters.
func writeCounterResetNotice(b *strings.Builder, p api.Pipeline) {
	var parts []string
	if p.InSinceMS != 0 {
		parts = append(parts, "IN since "+formatUnixMilli(p.InSinceMS))
	}
	if p.OutSinceMS != 0 {
		parts = append(parts, "OUT since "+formatUnixMilli(p.OutSinceMS))
	}
	if len(parts) > 0 {
		fmt.Fprintf(b, "%s: counted %s; a node that has stopped counts up to its last status\n", p.Name, strings.Join(parts, " and "))
	}
}

// withLagColumn returns columns, with a LAG column appended if any tap measures its lag.
func withLagColumn(pipelines []api.Pipeline, columns ...string) []string {
	if slices.ContainsFunc(pipelines, func(p api.Pipeline) bool { return len(p.RoleLags) > 0 }) {
		return append(columns, ">LAG")
	}
	return columns
}

// formatLags joins a pipeline's lags, of which there is one for each unit of measurement.
func formatLags(lags []api.Lag) string {
	var amounts []string
	for _, l := range lags {
		amounts = append(amounts, l.Amount())
	}
	return cmp.Or(strings.Join(amounts, ", "), "-")
}

// writePartitions writes the table of the tap partitions whose read positions are stored in the Raft log.
func writePartitions(b *strings.Builder, pipelines []api.Pipeline, verbose bool) {
	columns := []string{"PARTITION", "READ BY", ">READ", ">ACKED", "STATE"}
	if verbose {
		columns = append(columns, ">CLAIM")
	}
	columns = withLagColumn(pipelines, columns...)
	t := terminal.NewTable(columns...)
	for _, p := range pipelines {
		for _, tap := range p.Taps { // Despite its name, Taps has one entry for each partition.
			if tap.Claim == 0 { // The Raft log has no claim for this partition.
				continue
			}
			state := "reads"
			switch {
			case tap.Done:
				state = "done"
			case tap.Node == "":
				state = "waits"
			}
			row := []string{p.Name + "/" + tap.Role + " " + tap.Partition, cmp.Or(tap.Node, "-"), formatCount(tap.Read), formatCount(tap.Acked), state}
			if verbose {
				row = append(row, fmt.Sprint(tap.Claim))
			}
			t.AddRow(append(row, tap.Lag.Amount())[:len(columns)]...)
		}
	}
	writeTable(b, t)
}

// writeEdges writes the table of edges, followed by remarks on keys, drops, retries and quarantined records.
func writeEdges(b *strings.Builder, edges []api.Edge, verbose bool) {
	columns := []string{"EDGE", ">LINKS", ">RECORDS", ">REDELIVERED", ">IN FLIGHT", ">P99"}
	if verbose && slices.ContainsFunc(edges, func(e api.Edge) bool { return e.CompressionRatio > 0 }) {
		columns = append(columns, ">COMPRESSION")
	}
	t := terminal.NewTable(columns...)
	for _, e := range edges {
		ratio := "-"
		if e.CompressionRatio > 0 {
			ratio = fmt.Sprintf("%.1f", e.CompressionRatio)
		}
		row := []string{
			fmt.Sprintf("%s/%s -> %s", e.Pipeline, e.From, e.To), strconv.Itoa(e.Links), formatCount(e.RecordsTotal), formatCount(e.RedeliveredTotal),
			strconv.FormatInt(e.InflightRecords, 10), formatMicros(e.P99US), ratio,
		}
		t.AddRow(row[:len(columns)]...)
	}
	writeTable(b, t)
	for _, e := range edges {
		writeSlotOwners(b, e)
		if e.DroppedTotal > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: lossy, and has dropped %s\n", e.Pipeline, e.From, e.To, formatPlural(e.DroppedTotal, "record"))
		}
		if e.RetryRecords > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: %d records are waiting to be retried\n", e.Pipeline, e.From, e.To, e.RetryRecords)
		}
		// Suspect records were on a node that died. They are in quarantine, since one of them may have caused the crash.
		if e.SuspectRecords > 0 {
			fmt.Fprintf(b, "%s/%s -> %s: %d records from a node that died are being retried one at a time\n", e.Pipeline, e.From, e.To, e.SuspectRecords)
		}
	}
}

// writeSlotOwners writes which nodes receive the records of a keyed edge, and how many slots (hash buckets) each has. It
// writes nothing for an edge without a key.
func writeSlotOwners(b *strings.Builder, e api.Edge) {
	if e.Key == "" {
		return
	}
	var nodes, shares []string
	for _, node := range slices.Sorted(maps.Keys(e.Slots)) {
		if node != "" {
			nodes, shares = append(nodes, node), append(shares, fmt.Sprintf("%s has %d", node, e.Slots[node]))
		}
	}
	fmt.Fprintf(b, "%s/%s -> %s: ", e.Pipeline, e.From, e.To)
	switch kind := topology.KeyKind(e.Key); {
	case nodes == nil:
		b.WriteString("no node runs role " + e.To)
	case kind == topology.KeyFork: // The user has not written this key, nor the next.
		b.WriteString("merged on " + strings.Join(nodes, ", "))
	case kind == topology.KeyAll:
		b.WriteString("all records go to " + strings.Join(nodes, ", "))
	default:
		fmt.Fprintf(b, "by %s, hashed into %d slots: %s", e.Key, topology.Slots, strings.Join(shares, ", "))
	}
	if e.WaitingSlots > 0 {
		b.WriteString("; some records wait for their node")
	}
	if e.NoKeyLines > 0 {
		fmt.Fprintf(b, "; no key: %s lines", formatCount(e.NoKeyLines))
	}
	b.WriteByte('\n')
}

// writeNodes writes the table of nodes. If the cluster has only one pipeline, role names omit its prefix.
func (cfg *statusConfig) writeNodes(b *strings.Builder, st api.Status) {
	nodes, prefix := st.Nodes, ""
	if len(st.Pipelines) == 1 {
		prefix = st.Pipelines[0].Name + "/"
	}
	columns := []string{"NODE", "STATE", "ROLES", "VOTE", ">BUFFERED", ">RSS", ">PID", "ADDRESS"}
	// "weir status nodes" always has TAGS, because scripts from earlier manuals read the PID as the third field from the end.
	showTags := cfg.Nodes || slices.ContainsFunc(nodes, func(n api.Node) bool { return len(n.Tags) > 0 })
	if showTags {
		columns = append(columns, "TAGS")
	}
	if cfg.Verbose {
		columns = append(columns, ">LIMIT", "STATE HASH")
	}
	t := terminal.NewTable(columns...)
	for _, n := range nodes {
		vote := "-"
		switch {
		case n.VoteLost: // The node has restarted without its Raft state.
			vote = "lost"
		case n.Leader && st.Quorum: // Without a quorum, Leader only marks the last known leader.
			vote = "leads"
		case n.Voter:
			vote = "votes"
		}
		var roles []string
		for _, r := range n.Roles {
			roles = append(roles, strings.TrimPrefix(r, prefix))
		}
		row := []string{
			n.ID, n.State, cmp.Or(strings.Join(roles, ","), "-"), vote, api.Size(n.HeldBytes), api.Size(n.RSSBytes),
			strconv.Itoa(n.PID), n.Addr,
		}
		if showTags {
			row = append(row, cmp.Or(strings.Join(n.Tags, ","), "-"))
		}
		if cfg.Verbose {
			row = append(row, api.Size(n.MemoryBytes), fmt.Sprintf("%.8s", cmp.Or(n.StateHash, "-")))
		}
		t.AddRow(row...)
	}
	b.WriteByte('\n')
	t.Render(b, "")
}
