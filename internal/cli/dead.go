package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/cluster/callerdir"
	"weir/internal/dead"
	"weir/internal/failure/deadreason"
	"weir/internal/failure/exitcode"
	"weir/internal/record/fileref"
	"weir/internal/run/datadir"
	"weir/node/api"
)

const (
	// defaultDeadLetterLimit is the default of "weir dead list --limit". That many rows fill a few screens.
	defaultDeadLetterLimit = 50
	// maxListLimit is the largest number of dead letters or jobs that a node returns in one list.
	maxListLimit = 1000
	// maxReasonWidth is how many characters of a job's failure reason a table row shows.
	maxReasonWidth = 60
	// maxExcerptWidth is how many characters of a dead letter's record a table row shows.
	maxExcerptWidth = 40
	// minShortIDLen is how many characters of a dead letter's ID a table row shows, unless more are needed to be unique.
	minShortIDLen = 8
)

// newDeadCommand returns "weir dead", the parent of the subcommands that manage dead letters: records that a role could
// not process.
//
// Dead letters are not replicated through Raft. Each is stored in a node's data directory, and the node that receives a
// request collects them from its peers. A result is therefore incomplete if a peer does not respond. Responses list
// such peers in their Silent field, and the subcommands then exit with exitcode.Unreachable.
func newDeadCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dead",
		Short: "List, show, replay and drop dead letters",
		Long: `A record becomes a dead letter when its role has failed on it three times, or its program exits 65. A node with a
data directory stores the record with the reason, and the pipeline continues. These commands work on the dead
letters of the whole cluster, through any node.`,
		Example: "  weir dead list",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() }, // cobra checks Args only if RunE is set
	}
	cmd.AddCommand(newDeadListCommand(), newDeadShowCommand(), newDeadReplayCommand(), newDeadDropCommand())
	return cmd
}

func newDeadListCommand() *cobra.Command {
	limit := defaultDeadLetterLimit
	cmd := &cobra.Command{
		Use:               "list [PIPELINE[/ROLE]]",
		Short:             "List dead letters, the newest first",
		Example:           "  weir dead list enrich/facebook --limit 10",
		Args:              optionalTargetArg, // at most one argument, PIPELINE or PIPELINE/ROLE
		ValidArgsFunction: newNameCompleter(pipelineAndRoleNames),
	}
	client := newNodeClient(cmd, "print JSON")
	dir := addDataDirFlag(cmd)
	cmd.Flags().IntVar(&limit, "limit", limit, "show at most `NUMBER`")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if limit < 1 || limit > maxListLimit {
			return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 to %d", limit, maxListLimit)
		}
		// An api.Pick selects dead letters, by ID or by the name of a pipeline or role.
		filter := api.Pick{Name: strings.Join(args, ""), Limit: limit}
		list, err := queryDeadLetters(client, *dir, "GET /v1/dead"+encodeFilterQuery(filter), filter, (*datadir.DeadLetters).List)
		if err != nil {
			return err
		}
		if err := client.printResponse(list, formatDeadLetterList(list, terminal.IsInteractive(cmd.OutOrStdout()))); err != nil {
			return err
		}
		return unresponsiveNodesError(list.Silent, "are not in the list")
	})
	return cmd
}

func newDeadShowCommand() *cobra.Command {
	var bodyOnly bool
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show one dead letter, or only its record",
		Long: `show prints the reason, the end of stderr, and the record of a dead letter. With --body it prints only the record,
byte for byte, or a row of records: table as JSON. Any unique prefix of an id will do.`,
		Example: "  weir dead show 3f2a\n  weir dead show 3f2a --body | ./facebook.sh",
		Args:    argsBetween(1, 1, "the id of a dead letter, not %d arguments"),
	}
	client := newNodeClient(cmd, "print JSON, with the body as base64")
	dir := addDataDirFlag(cmd)
	cmd.Flags().BoolVar(&bodyOnly, "body", false, "print the record and nothing else")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		dl, err := queryDeadLetters(client, *dir, api.Path("GET /v1/dead/%s", args[0]), api.Pick{IDs: args}, (*datadir.DeadLetters).Show)
		if err != nil {
			return err
		}
		if bodyOnly && fileref.In(dl.Header) {
			return largeBodyError(dl.Letter)
		}
		if bodyOnly {
			return printf(cmd, "%s", dl.Body)
		}
		return client.printResponse(dl, formatDeadLetter(dl))
	})
	return cmd
}

func newDeadReplayCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay ID... | --all [PIPELINE[/ROLE]]",
		Short: "Retry dead letters at the roles that failed on them",
		Long: `replay sends dead letters to the roles that failed on them, waits until their output has reached the sinks, and then
deletes them. A record that fails again becomes a new dead letter, and replay exits 65.

After Ctrl-C or the loss of a node, the letters that were in flight are kept. The next replay sends them with the
same record IDs, so sinks that deduplicate store them once.

If no node is running, add --replay-dead to the weir run or weir up that left them.`,
		Example:           "  weir dead replay 3f2a 77c0\n  weir dead replay --all enrich/facebook",
		ValidArgsFunction: newNameCompleter(pipelineAndRoleNames),
	}
	all := addAllFlag(cmd)
	overwritesRows := cmd.Flags().Bool("overwrite-rows", false, "overwrite the rows of an upsert table that may be newer")
	client := newNodeClient(cmd, "print JSON at the end")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		console := terminal.NewConsole(cmd.ErrOrStderr())
		var progress api.Replayed
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		filter := deadLetterFilter(*all, args)
		filter.OverwritesRows = *overwritesRows
		err := streamFromNode(ctx, client.addr, "POST /v1/dead/replay"+encodeFilterQuery(filter), nil, func(update api.Replayed) error {
			progress = update
			// The update says that progress.Letters dead letters have been replayed, out of a total of progress.Of.
			console.SetProgress(fmt.Sprintf("%d of %d replayed", progress.Letters, progress.Of))
			return nil
		})
		console.SetProgress("")
		if ctx.Err() != nil {
			// The count is a lower bound: more may have been replayed since the node's last progress update.
			return exitcode.Errorf(exitcode.Interrupted, "interrupted: at least %d replayed; weir dead list shows those "+
				"that are left", progress.Letters)
		}
		return reportReplayResult(cmd.OutOrStdout(), console, progress, client.asJSON, err)
	})
	return cmd
}

// reportReplayResult prints the outcome of a replay, and returns the error that determines the exit code. progress is
// the node's last update, and err is the error of the request.
func reportReplayResult(w io.Writer, console *terminal.Console, progress api.Replayed, asJSON bool, err error) error {
	if asJSON {
		if err := writeJSON(w, progress, false); err != nil {
			return err
		}
	} else if err == nil || progress.Of > 0 {
		if _, err := fmt.Fprintf(w, "%d of %s replayed\n", progress.Letters, formatDeadLetterCount(progress.Of)); err != nil {
			return err
		}
	}
	if progress.Skipped > 0 {
		console.PrintLine("weir: skipped " + api.Plural(progress.Skipped, "line") + " whose key a later line has written")
	}
	// Notes are messages from the node for the user.
	for _, msg := range progress.Notes {
		console.PrintLine("weir: " + msg)
	}
	if err := unresponsiveNodesError(progress.Silent, "are not replayed"); err != nil {
		console.PrintLine("weir: " + err.Error())
	}
	switch {
	case err != nil:
		return err
	case progress.Again > 0: // Some failed again, and became new dead letters.
		return exitcode.Errorf(exitcode.Data, "%s resulted from the replay: see weir dead list", formatDeadLetterCount(progress.Again))
	case progress.Partial || len(progress.Silent) > 0: // A node stopped during the replay, or never responded.
		return exitcode.Wrap(exitcode.Unreachable, nil) // With a nil error, the command exits with this code and prints no further message.
	case progress.Letters < progress.Of:
		return exitcode.Wrap(exitcode.Failed, nil)
	}
	return nil
}

func newDeadDropCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "drop ID... | --all [PIPELINE[/ROLE]]",
		Short:             "Delete dead letters",
		Example:           "  weir dead drop 3f2a\n  weir dead drop --all enrich",
		ValidArgsFunction: newNameCompleter(pipelineAndRoleNames),
	}
	all := addAllFlag(cmd)
	client := newNodeClient(cmd, "")
	dir := addDataDirFlag(cmd)
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		filter := deadLetterFilter(*all, args)
		dropped, err := queryDeadLetters(client, *dir, "DELETE /v1/dead"+encodeFilterQuery(filter), filter, (*datadir.DeadLetters).DropForUser)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(cmd.OutOrStdout(), "%s dropped\n", formatDeadLetterCount(dropped.Letters)); err != nil {
			return err
		}
		// dropped.Busy counts the dead letters that were kept because a replay is using them.
		if dropped.Busy > 0 {
			warnUnresponsiveNodes(cmd.ErrOrStderr(), dropped.Silent, "dead letters stored there were not dropped")
			return exitcode.Errorf(exitcode.Busy, "not dropped, because they are being replayed: %s", formatDeadLetterCount(dropped.Busy))
		}
		return unresponsiveNodesError(dropped.Silent, "are not dropped")
	})
	return cmd
}

// addDataDirFlag adds --data-dir to a subcommand that can also work offline, on the data directory of stopped nodes.
func addDataDirFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("data-dir", "", "read the data directory `DIR` of stopped nodes, instead of asking a node")
}

// addAllFlag adds --all to cmd, and has cmd accept either IDs, or --all with an optional pipeline or role.
func addAllFlag(cmd *cobra.Command) *bool {
	all := cmd.Flags().Bool("all", false, "act on all dead letters, or on all of the named pipeline or role")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case *all:
			return optionalTargetArg(cmd, args)
		case len(args) == 0:
			return fmt.Errorf("%s takes ids of dead letters, or --all", cmd.Name())
		}
		return nil
	}
	return all
}

// deadLetterFilter returns the filter that the arguments select, for a subcommand that uses addAllFlag.
func deadLetterFilter(all bool, args []string) api.Pick {
	if all {
		return api.Pick{Name: strings.Join(args, "")}
	}
	return api.Pick{IDs: args}
}

// unresponsiveNodesError returns the error for a request that did not reach all nodes that store dead letters, or nil
// if nodes is empty. consequence says what that means for their dead letters, such as "are not dropped".
func unresponsiveNodesError(nodes []string, consequence string) error {
	if len(nodes) == 0 {
		return nil
	}
	return exitcode.Errorf(exitcode.Unreachable, "%s, so dead letters stored there %s: start %s again, or run weir cluster evict %[3]s "+
		"if it is permanently gone", formatUnresponsiveNodes(nodes), consequence, nodes[0])
}

// warnUnresponsiveNodes prints a warning that names the nodes that did not respond, if there are any.
func warnUnresponsiveNodes(w io.Writer, nodes []string, consequence string) {
	if len(nodes) > 0 {
		fmt.Fprintf(w, "weir: warning: %s: %s\n", formatUnresponsiveNodes(nodes), consequence)
	}
}

func formatUnresponsiveNodes(nodes []string) string {
	if len(nodes) == 1 {
		return "node " + nodes[0] + " did not respond"
	}
	return "nodes " + strings.Join(nodes, ", ") + " did not respond"
}

func formatDeadLetterCount(n int) string { return formatPlural(uint64(n), "dead letter") }

// formatDeadLetterList formats list as a table. Each reason starts with its cause, and is truncated only for a terminal.
func formatDeadLetterList(list api.Letters, forTerminal bool) string {
	reasonWidth := math.MaxInt
	if forTerminal {
		reasonWidth = maxCauseWidth
	}
	t := terminal.NewTable("ID", "TIME", "ROLE", ">TRIES", ">BYTES", "STORED ON", "RECORD", "REASON") // ">" right-aligns a column.
	for _, l := range list.Letters {
		// l.Of() names the role that the dead letter belongs to, as PIPELINE/ROLE. l.Keeper is the node that stores it.
		t.AddRow(uniqueIDPrefix(l.ID, list.Letters), formatUnixMilli(l.TimeMS), l.Of(), strconv.Itoa(l.Attempts), formatCount(uint64(l.Bytes)),
			formatStoringNode(l.Keeper), cmp.Or(truncateToLine(l.Excerpt, maxExcerptWidth), "-"),
			formatFilePrefix(l)+truncateToLine(deadreason.Split(l.Reason).String(), reasonWidth))
	}
	noun := "dead letters"
	if len(list.Silent) > 0 {
		noun += " on the nodes that responded"
	}
	// list.More counts the dead letters that were left out because of --limit.
	return formatTable(t, noun) + formatOmittedRows(len(list.Letters), list.More, "name a role, or replay or drop the newer ones")
}

// formatStoringNode names the node that stores a dead letter. A run with --join or --on stores its dead letters locally,
// under a node name that the user has never seen.
func formatStoringNode(id string) string {
	if id == callerdir.NodeName {
		return "this machine"
	}
	return id
}

// uniqueIDPrefix returns the shortest prefix of id, of at least minShortIDLen characters, that no other ID in list has.
func uniqueIDPrefix(id string, list []dead.Letter) string {
	for n := minShortIDLen; n < len(id); n++ {
		if !slices.ContainsFunc(list, func(l dead.Letter) bool { return l.ID != id && strings.HasPrefix(l.ID, id[:n]) }) {
			return id[:n]
		}
	}
	return id
}

// formatDeadLetter formats the details of one dead letter.
func formatDeadLetter(dl api.Letter) string {
	b := new(strings.Builder)
	row := func(name, value string) { fmt.Fprintf(b, "%-9s %s\n", name, value) }
	row("id", dl.ID)
	row("time", formatUnixMilli(dl.TimeMS))
	row("role", dl.Of())
	// Port is set if the role did not fail, but emitted the record on a port that has no edge.
	if dl.Port != "" {
		row("port", dl.Port+", which has no edge")
	}
	row("from", cmp.Or(dl.From, "-"))
	row("failed on", fmt.Sprintf("%s, attempt %d", dl.Node, dl.Attempts))
	row("stored on", formatStoringNode(dl.Keeper))
	row("record", dl.Record)
	if dl.Key != "" {
		row("key", strconv.Quote(dl.Key))
	}
	for _, name := range slices.Sorted(maps.Keys(dl.Header)) {
		row("header", strconv.Quote(name)+": "+strconv.Quote(dl.Header[name]))
	}
	row("bytes", formatCount(uint64(dl.Bytes)))
	fmt.Fprintf(b, "reason\n%s", indentLines(dl.Reason))
	if dl.Stderr != "" {
		fmt.Fprintf(b, "stderr\n%s", indentLines(dl.Stderr))
	}
	return b.String()
}

// encodeFilterQuery encodes a dead letter filter as a URL query.
func encodeFilterQuery(filter api.Pick) string {
	pipeline, role, _ := strings.Cut(filter.Name, "/")
	params := map[string]string{"pipeline": pipeline, "role": role}
	if filter.Limit > 0 {
		params["limit"] = strconv.Itoa(filter.Limit)
	}
	if filter.OverwritesRows {
		params["overwrite_rows"] = "true"
	}
	q := encodeQuery(params)
	for _, id := range filter.IDs {
		q += api.Path("&id=%s", id) // api.Path escapes the ID for use in a URL.
	}
	return q
}

// queryDeadLetters performs an operation on dead letters. If dir is empty, it sends route to a node. Otherwise it opens
// the dead letter stores in the data directory dir, and applies queryOffline to them.
func queryDeadLetters[Out any](c *nodeClient, dir, route string, filter api.Pick,
	queryOffline func(*datadir.DeadLetters, api.Pick) (Out, error)) (out Out, err error) {
	if dir == "" {
		return out, c.call(route, nil, &out)
	}
	store, err := datadir.OpenDeadLetters(dir)
	if err != nil {
		return out, err
	}
	defer store.Close()
	return queryOffline(store, filter)
}
