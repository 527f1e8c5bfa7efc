package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/run/datadir"
	"weir/node/api"
	"weir/node/dead"
)

const (
	// deadLimit is how many dead letters a list shows unless told: a few screens.
	deadLimit = 50
	// listMax is the most dead letters or jobs that a node lists.
	listMax = 1000
	// reasonShown is how much of a reason a row of the list shows, in characters.
	reasonShown = 60
	// idShown is how much of an id a row of the list shows: enough to be the only one.
	idShown = 8
)

func newDead() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dead",
		Short: "List, show, replay and drop dead letters",
		Long: `A record becomes a dead letter when its role has failed on it three times, or its program exits 65. A node with a
data directory stores the record with the reason, and the pipeline continues. These commands work on the dead
letters of the whole cluster, through any node.`,
		Example: "  weir dead list",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() }, // Without it, cobra would not check Args.
	}
	cmd.AddCommand(newDeadList(), newDeadShow(), newDeadReplay(), newDeadDrop())
	return cmd
}

func newDeadList() *cobra.Command {
	limit := deadLimit
	cmd := &cobra.Command{
		Use:               "list [PIPELINE[/ROLE]]",
		Short:             "List dead letters, the newest first",
		Example:           "  weir dead list enrich/facebook --limit 10",
		Args:              atMostOne,
		ValidArgsFunction: completeNames(pausable),
	}
	client := newClient(cmd, "print JSON")
	dir := addDataDirFlag(cmd)
	cmd.Flags().IntVar(&limit, "limit", limit, "show at most `NUMBER`")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if limit < 1 || limit > listMax {
			return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 to %d", limit, listMax)
		}
		pick := api.Pick{Name: strings.Join(args, ""), Limit: limit}
		ls, err := askDead(client, *dir, "GET /v1/dead"+pickQuery(pick), pick, (*datadir.DeadLetters).List)
		if err != nil {
			return err
		}
		if err := client.print(ls, lettersText(ls)); err != nil {
			return err
		}
		return incomplete(ls.Silent, "are not in the list")
	})
	return cmd
}

func newDeadShow() *cobra.Command {
	var body bool
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show one dead letter, or only its record",
		Long: `show prints the reason, the end of stderr, and the record of a dead letter. With --body it prints only the record,
byte for byte. Any unique prefix of an id will do.`,
		Example: "  weir dead show 3f2a\n  weir dead show 3f2a --body | ./facebook.sh",
		Args:    takes(1, 1, "the id of a dead letter, not %d arguments"),
	}
	client := newClient(cmd, "print JSON, with the body as base64")
	dir := addDataDirFlag(cmd)
	cmd.Flags().BoolVar(&body, "body", false, "print the record and nothing else")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		l, err := askDead(client, *dir, api.Path("GET /v1/dead/%s", args[0]), api.Pick{IDs: args}, (*datadir.DeadLetters).Show)
		if err != nil {
			return err
		}
		if body {
			return printf(cmd, "%s", l.Body)
		}
		return client.print(l, letterText(l))
	})
	return cmd
}

func newDeadReplay() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay ID... | --all [PIPELINE[/ROLE]]",
		Short: "Retry dead letters at the roles that failed on them",
		Long: `replay sends dead letters to the roles that failed on them, waits until their output has reached the sinks, and then
deletes them. A record that fails again becomes a new dead letter, and replay exits 65.

After Ctrl-C or the loss of a node, the letters that were in flight are kept. The next replay sends them with the
same record IDs, so sinks that deduplicate store them once.

If no node is running, add --replay-dead to the weir run or weir up that left them.`,
		Example:           "  weir dead replay 3f2a 77c0\n  weir dead replay --all enrich/facebook",
		ValidArgsFunction: completeNames(pausable),
	}
	all := addAllFlag(cmd)
	client := newClient(cmd, "print JSON at the end")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		con := terminal.NewConsole(cmd.ErrOrStderr())
		var progress api.Replayed
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		err := flow(ctx, client.addr, "POST /v1/dead/replay"+pickQuery(picked(*all, args)), nil, func(now api.Replayed) error {
			progress = now
			con.SetProgress(fmt.Sprintf("%d of %d replayed", progress.Letters, progress.Of))
			return nil
		})
		con.SetProgress("")
		if ctx.Err() != nil {
			// What arrived since the last word of the node is not in progress.
			return exitcode.Errorf(exitcode.Interrupted, "interrupted: at least %d replayed; weir dead list shows those "+
				"that are left", progress.Letters)
		}
		return endReplay(cmd.OutOrStdout(), con, progress, client.json, err)
	})
	return cmd
}

// endReplay says how a replay ended.
func endReplay(w io.Writer, con *terminal.Console, progress api.Replayed, asJSON bool, err error) error {
	if asJSON {
		if err := writeJSON(w, progress, false); err != nil {
			return err
		}
	} else if err == nil || progress.Of > 0 {
		if _, err := fmt.Fprintf(w, "%d of %s replayed\n", progress.Letters, letters(progress.Of)); err != nil {
			return err
		}
	}
	for _, note := range progress.Notes {
		con.PrintLine("weir: " + note)
	}
	if err := incomplete(progress.Silent, "are not replayed"); err != nil {
		con.PrintLine("weir: " + err.Error())
	}
	switch {
	case err != nil:
		return err
	case progress.Again > 0:
		return exitcode.Errorf(exitcode.Data, "%s came of that: weir dead list", letters(progress.Again))
	case progress.Partial || len(progress.Silent) > 0:
		return exitcode.Wrap(exitcode.Unreachable, nil)
	case progress.Letters < progress.Of:
		return exitcode.Wrap(exitcode.Failed, nil)
	}
	return nil
}

func newDeadDrop() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "drop ID... | --all [PIPELINE[/ROLE]]",
		Short:             "Delete dead letters",
		Example:           "  weir dead drop 3f2a\n  weir dead drop --all enrich",
		ValidArgsFunction: completeNames(pausable),
	}
	all := addAllFlag(cmd)
	client := newClient(cmd, "")
	dir := addDataDirFlag(cmd)
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		pick := picked(*all, args)
		d, err := askDead(client, *dir, "DELETE /v1/dead"+pickQuery(pick), pick, (*datadir.DeadLetters).Drop)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(cmd.OutOrStdout(), "%s dropped\n", letters(d.Letters)); err != nil {
			return err
		}
		if d.Busy > 0 {
			tellSilent(cmd.ErrOrStderr(), d.Silent, "dead letters that are kept there are not dropped")
			return exitcode.Errorf(exitcode.Busy, "not dropped, because they are being replayed: %s", letters(d.Busy))
		}
		return incomplete(d.Silent, "are not dropped")
	})
	return cmd
}

// addDataDirFlag adds --data-dir to the flags of a verb that can do without a node.
func addDataDirFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("data-dir", "", "read the data directory `DIR` of stopped nodes, instead of asking a node")
}

// addAllFlag lets a verb take ids, or --all and perhaps a name.
func addAllFlag(cmd *cobra.Command) *bool {
	all := cmd.Flags().Bool("all", false, "act on all dead letters, or on all of the named pipeline or role")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case *all:
			return atMostOne(cmd, args)
		case len(args) == 0:
			return fmt.Errorf("%s takes ids of dead letters, or --all", cmd.Name())
		}
		return nil
	}
	return all
}

// picked is what the arguments of such a verb name.
func picked(all bool, args []string) api.Pick {
	if all {
		return api.Pick{Name: strings.Join(args, "")}
	}
	return api.Pick{IDs: args}
}

// incomplete returns the error of a command that could not ask all keepers of dead letters, or nil. so says what became of their letters.
func incomplete(silent []string, so string) error {
	if len(silent) == 0 {
		return nil
	}
	return exitcode.Errorf(exitcode.Unreachable, "%s, so dead letters that are kept there %s: start %s again, or run weir cluster evict %[3]s "+
		"if it is gone for good", silentText(silent), so, silent[0])
}

// tellSilent says which nodes did not answer.
func tellSilent(w io.Writer, nodes []string, so string) {
	if len(nodes) > 0 {
		fmt.Fprintf(w, "weir: warning: %s: %s\n", silentText(nodes), so)
	}
}

func silentText(nodes []string) string {
	if len(nodes) == 1 {
		return "node " + nodes[0] + " did not answer"
	}
	return "nodes " + strings.Join(nodes, ", ") + " did not answer"
}

func letters(n int) string { return plural(uint64(n), "dead letter") }

// lettersText shows a list to a person.
func lettersText(ls api.Letters) string {
	t := terminal.NewTable("ID", "TIME", "ROLE", ">TRIES", ">BYTES", "KEPT BY", "REASON")
	for _, l := range ls.Letters {
		t.AddRow(shortID(l.ID, ls.Letters), when(l.TimeMS), l.Of(), strconv.Itoa(l.Attempts), count(uint64(l.Bytes)), l.Keeper,
			oneLine(l.Reason, reasonShown))
	}
	things := "dead letters"
	if len(ls.Silent) > 0 {
		things += " on the nodes that answered"
	}
	return listText(t, things) + moreText(len(ls.Letters), ls.More, "name a role, or replay or drop the newer ones")
}

// listText is a table of things, or a line that says that there are none.
func listText(t *terminal.Table, things string) string {
	b := new(strings.Builder)
	if t.IsEmpty() {
		fmt.Fprintf(b, "no %s\n", things)
	} else {
		t.Render(b, "")
	}
	return b.String()
}

// moreText says how many rows a list has left out, and how to see them. narrow is the remedy where no list holds them all.
func moreText(shown, more int, narrow string) string {
	switch {
	case more == 0:
		return ""
	case shown+more <= listMax:
		return fmt.Sprintf("and %s more: --limit shows them\n", count(uint64(more)))
	}
	return fmt.Sprintf("and %s more: --limit goes up to %s; for the rest, %s\n", count(uint64(more)), count(listMax), narrow)
}

// shortID is as much of an id as tells it from the others of the list.
func shortID(id string, among []dead.Letter) string {
	for n := idShown; n < len(id); n++ {
		if !slices.ContainsFunc(among, func(l dead.Letter) bool { return l.ID != id && strings.HasPrefix(l.ID, id[:n]) }) {
			return id[:n]
		}
	}
	return id
}

// when is a time to the second, of this machine.
func when(ms int64) string { return time.UnixMilli(ms).Format(time.DateTime) }

// oneLine is text as one line of printable characters, cut.
func oneLine(text string, most int) string {
	line := []rune(strings.Join(strings.Fields(text), " "))
	if len(line) > most {
		line = append(line[:most-1], '…')
	}
	return terminal.Sanitize(string(line))
}

// letterText shows one letter to a person.
func letterText(l api.Letter) string {
	b := new(strings.Builder)
	row := func(name, value string) { fmt.Fprintf(b, "%-9s %s\n", name, value) }
	row("id", l.ID)
	row("time", when(l.TimeMS))
	row("role", l.Of())
	if l.Port != "" {
		row("port", l.Port+", by which the role gave it out, and no edge starts there")
	}
	row("from", cmp.Or(l.From, "-"))
	row("failed on", fmt.Sprintf("%s, attempt %d", l.Node, l.Attempts))
	row("kept by", l.Keeper)
	row("record", l.Record)
	if l.Key != "" {
		row("key", strconv.Quote(l.Key))
	}
	for _, name := range slices.Sorted(maps.Keys(l.Header)) {
		row("header", strconv.Quote(name)+": "+strconv.Quote(l.Header[name]))
	}
	row("bytes", count(uint64(l.Bytes)))
	fmt.Fprintf(b, "reason\n%s", indented(l.Reason))
	if l.Stderr != "" {
		fmt.Fprintf(b, "stderr\n%s", indented(l.Stderr))
	}
	return b.String()
}

// indented is text with each line behind two spaces, what cannot be printed replaced.
func indented(text string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		b.WriteString("  " + terminal.Sanitize(strings.TrimRight(line, "\r\n")) + "\n")
	}
	return b.String()
}

// pickQuery writes a Pick as the parameters of a route.
func pickQuery(p api.Pick) string {
	pipeline, role, _ := strings.Cut(p.Name, "/")
	params := map[string]string{"pipeline": pipeline, "role": role}
	if p.Limit > 0 {
		params["limit"] = strconv.Itoa(p.Limit)
	}
	q := query(params)
	for _, id := range p.IDs {
		q += api.Path("&id=%s", id)
	}
	return q
}

// askDead asks for a route, at the client's node or, where dir is given, on what is in it.
func askDead[Out any](c *client, dir, route string, p api.Pick, on func(*datadir.DeadLetters, api.Pick) (Out, error)) (out Out, err error) {
	if dir == "" {
		return out, c.call(route, nil, &out)
	}
	s, err := datadir.OpenDeadLetters(dir)
	if err != nil {
		return out, err
	}
	defer s.Close()
	return on(s, p)
}
