package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"weir/internal/platform"
	"weir/node/api"
)

const (
	// barCells is how wide the bar of a role is, in characters.
	barCells = 20
	// enterScreen switches a terminal to its other screen, without a cursor and without wrapping lines. leaveScreen switches back.
	enterScreen, leaveScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l", "\x1b[?7h\x1b[?25h\x1b[?1049l"
)

func newTop() *cobra.Command {
	var addr string
	var once, asJSON bool
	cmd := &cobra.Command{
		Use:   "top [PIPELINE]",
		Short: "Show roles, edges and nodes live, with what limits at the top",
		Long: `top shows each second what weir why says, and the figures behind it. q or Ctrl-C ends it.

  BUSY     █  the share of their time that the handlers of a role work
  BLOCKED  ▒  the share that they wait for the roles after them
  IDLE     ·  the share that they have nothing to do
  CPU         what a node and its programs use; 100 % is one core

weir status --help explains the other columns.`,
		Example:           "  weir top\n  weir top enrich --once --json | jq '.roles[0]'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeNames(pipelineNames),
	}
	addAddr(cmd.Flags(), &addr)
	cmd.Flags().BoolVar(&once, "once", false, "show it once, and end")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON, a line each time")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		w := cmd.OutOrStdout()
		live := isTerminal(w) && !once && !asJSON
		v := view{json: asJSON, text: func(ctx context.Context) (string, error) {
			why, err := askWhy(ctx, addr, args)
			if err != nil {
				return "", err
			}
			b := new(strings.Builder)
			switch columns, rows := sizeOf(w); {
			case asJSON:
				err = writeJSON(b, why, false)
			case live:
				b.WriteString(firstLines(wrap(limitsText(why), columns)+loadText(why), rows-1) + "q quits")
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
			defer takeScreen(bare(w), stop)()
		}
		if err := v.watch(ctx, w, cmd.ErrOrStderr()); !errors.Is(err, errInterrupted) {
			return err
		}
		return nil
	})
	return cmd
}

// takeScreen switches to the terminal's other screen, and calls quit when q is typed. The function that it returns undoes all that.
func takeScreen(w io.Writer, quit func()) (leave func()) {
	before, err := unix.IoctlGetTermios(unix.Stdin, platform.GetTermios)
	if err != nil { // there is no keyboard
		return func() {}
	}
	keys := *before
	keys.Lflag &^= unix.ICANON | unix.ECHO
	keys.Cc[unix.VMIN], keys.Cc[unix.VSUSP], keys.Cc[unix.VQUIT] = 1, 0, 0 // the last two would leave the shell on this screen
	_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, &keys)       // else q needs Enter
	fmt.Fprint(w, enterScreen)
	go func() { // ended by q, or with the process: nothing can interrupt the read
		for key := make([]byte, 1); key[0] != 'q'; {
			if _, err := os.Stdin.Read(key); err != nil {
				break
			}
		}
		quit()
	}()
	return func() {
		fmt.Fprint(w, leaveScreen)
		_ = unix.IoctlSetTermios(unix.Stdin, platform.SetTermios, before) // the terminal has gone
	}
}

// loadText is the tables of roles, edges and nodes. Where there is one pipeline, they go without its name.
func loadText(why api.Why) string {
	named := func(pipeline, part string) string {
		if len(why.Limits) == 1 {
			return part
		}
		return pipeline + "/" + part
	}
	roles := newTable("ROLE", ">NODES", ">RECORDS/S", ">BUSY", ">BLOCKED", ">IDLE", "")
	for _, r := range why.Roles {
		if r.Nodes == 0 {
			roles.add(named(r.Pipeline, r.Role), "0", "-", "-", "-", "-")
			continue
		}
		roles.add(named(r.Pipeline, r.Role), strconv.Itoa(r.Nodes), count(uint64(math.Round(r.PerSecond))),
			api.Percent(r.Busy), api.Percent(r.Blocked), api.Percent(r.Idle), bar(r.Busy, r.Blocked))
	}
	edges := newTable("EDGE", ">RECORDS/S", ">IN FLIGHT", ">CREDIT", ">REDELIVERED", ">DROPPED")
	for _, e := range why.Edges {
		edges.add(named(e.Pipeline, e.From+" -> "+e.To), count(uint64(math.Round(e.PerSecond))), count(uint64(e.InflightRecords)),
			fmt.Sprintf("%d/%d", e.CreditUsed, e.CreditLimit), count(e.RedeliveredTotal), count(e.DroppedTotal))
	}
	nodes := newTable("NODE", ">CPU", ">RSS", ">HELD", ">OF")
	for _, n := range why.Nodes {
		nodes.add(n.ID, api.Percent(n.CPU), api.Size(n.RSSBytes), api.Size(n.HeldBytes), api.Size(n.MemoryBytes))
	}
	b := new(strings.Builder)
	for _, t := range []*table{roles, edges, nodes} {
		if len(t.rows) > 1 {
			b.WriteByte('\n')
			t.writeTo(b, "")
		}
	}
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
	t := newTable("", "", ">", ">")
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
		t.add(name, bar(busy, blocked), fmt.Sprintf("busy %5s", api.Percent(busy)), fmt.Sprintf("blocked %5s", api.Percent(blocked)))
	}
	b := new(strings.Builder)
	t.writeTo(b, "  ")
	return strings.TrimSuffix(b.String(), "\n") // the empty head ends the line above
}

// wrap breaks the lines of a text between words, so that they fit so many columns.
func wrap(text string, columns int) string {
	b := new(strings.Builder)
	for line := range strings.Lines(text) {
		at := 0
		for word := range strings.SplitAfterSeq(line, " ") {
			if at > 0 && at+len(word) > columns {
				b.WriteString("\n  ")
				at = 2
			}
			b.WriteString(word)
			at += len(word)
		}
	}
	return b.String()
}

// firstLines returns at most n lines of a text.
func firstLines(text string, n int) string {
	lines := strings.SplitAfter(text, "\n")
	return strings.Join(lines[:min(len(lines), max(n, 1))], "")
}
