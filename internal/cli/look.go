package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/node/api"
)

// Verbs that look: peek, logs and events. Each prints what a flow tells, value by value.

func newPeek() *cobra.Command {
	var addr string
	var asJSON bool
	var limit int
	cmd := &cobra.Command{
		Use:   "peek FROM TO",
		Short: "Show records as they go from one role to another",
		Long: `peek prints the records that go from the role FROM to the role TO, until Ctrl-C or --limit. It never
holds up a record: each node shows 1,280 records a second at most, and 4 KiB of each. At its end peek says
how many it did not show. It shows a record once, also if that is sent again.`,
		Example: "  weir peek parser facebook\n  weir peek enrich/parser facebook --limit 10 --json\n  weir peek classify.big gpu",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return fmt.Errorf("peek takes the two roles of an edge, as peek parser facebook, not %d arguments", len(args))
			}
			return nil
		},
		ValidArgsFunction: completeEdge,
	}
	addAddr(cmd.Flags(), &addr)
	cmd.Flags().IntVar(&limit, "limit", 0, "stop after `NUMBER` lines (default: at Ctrl-C)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object for each record, a line each, with the body as base64")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if limit < 0 {
			return &exitError{exitUsage, fmt.Errorf("--limit %d: choose 1 or more", limit)}
		}
		pipeline, from := splitRole(args[0])
		_, to := splitRole(args[1])
		var shown, missed, cut uint64
		lines := 0
		out := cmd.OutOrStdout()
		err := look(cmd.Context(), addr, "GET /v1/peek"+query(map[string]string{"pipeline": pipeline, "from": from, "to": to}), func(r api.Peeked) error {
			missed += r.Missed
			if r.ID == "" {
				return nil
			}
			if shown++; r.Bytes > len(r.Body) {
				cut++
			}
			n, err := printPeeked(out, r, asJSON, limit-lines)
			if lines += n; err == nil && lines == limit {
				return errEnough
			}
			return err
		})
		if missed+cut > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "weir: %s shown, %s of them cut; %s more went by unseen\n", plural(shown, "record"),
				count(cut), count(missed))
		}
		return err
	})
	return cmd
}

// printPeeked prints a record and returns how many lines it was: most of them, or all where most is not above 0.
func printPeeked(w io.Writer, r api.Peeked, asJSON bool, most int) (lines int, err error) {
	if asJSON {
		return 1, writeJSON(w, r, false)
	}
	body, end := append(bytes.TrimSuffix(r.Body, []byte{'\n'}), '\n'), 0
	for line := range bytes.Lines(body) {
		end += len(line)
		if lines++; lines == most {
			break
		}
	}
	_, err = w.Write(body[:end])
	return lines, err
}

func newLogs() *cobra.Command {
	var addr string
	var asJSON, on bool
	last := 100
	cmd := &cobra.Command{
		Use:   "logs [PIPELINE/]ROLE",
		Short: "Show what the nodes and programs of a role said",
		Long: `logs prints the last lines that the nodes of a role logged about it, in the order of their time. What the
role's programs wrote to stderr is among them. A node keeps its last 2,048 lines of all roles until it
ends, whatever its --log-level.`,
		Example:           "  weir logs facebook\n  weir logs enrich/facebook --follow",
		Args:              oneArg("a role, alone or as PIPELINE/ROLE"),
		ValidArgsFunction: completeNames(pausable),
	}
	addAddr(cmd.Flags(), &addr)
	cmd.Flags().IntVarP(&last, "last", "n", last, "show the last `NUMBER` lines of each node")
	cmd.Flags().BoolVarP(&on, "follow", "f", false, "go on with those that come, until Ctrl-C")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object for each line")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		route := api.Path("GET /v1/logs?role=%s&last=%s&follow=%s", args[0], strconv.Itoa(last), strconv.FormatBool(on))
		if last < 0 {
			return &exitError{exitUsage, fmt.Errorf("--last %d: choose 0 or more", last)}
		}
		p := logPrinter{w: cmd.OutOrStdout(), json: asJSON}
		if on {
			return look(cmd.Context(), addr, route, p.print)
		}
		err := look(cmd.Context(), addr, route, p.keep)
		return errors.Join(err, p.flush())
	})
	return cmd
}

func newEvents() *cobra.Command {
	var addr string
	var asJSON, on, jobs bool
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show what has changed in the cluster",
		Long: `events prints what has changed in the cluster: who joined, left or died, who leads and votes, what became of
pipelines, and who reads which partition. A node remembers the last 1,024 events that it saw itself. What is
older has a - instead of a time.`,
		Example: "  weir events --follow",
		Args:    cobra.NoArgs,
	}
	addAddr(cmd.Flags(), &addr)
	cmd.Flags().BoolVarP(&on, "follow", "f", false, "go on with those that come, until Ctrl-C")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object for each event")
	cmd.Flags().BoolVar(&jobs, "jobs", false, "follow, and also tell of each job that is accepted or ends from now on")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		route := fmt.Sprintf("GET /v1/events?follow=%t&jobs=%t", on || jobs, jobs)
		return look(cmd.Context(), addr, route, func(e api.Event) error {
			if asJSON {
				return writeJSON(cmd.OutOrStdout(), e, false)
			}
			name := e.Kind
			if e.Name != "" {
				name += " " + e.Name
			}
			at := "-"
			if !e.Time.IsZero() {
				at = clock(e.Time)
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%-12s %6d  %s %s\n", at, e.Index, name, e.Text)
			return err
		})
	})
	return cmd
}

// errEnough ends a look that has shown what was asked for.
var errEnough = errors.New("enough")

// splitRole splits [PIPELINE/]ROLE.
func splitRole(name string) (pipeline, role string) {
	if pipeline, role, named := strings.Cut(name, "/"); named {
		return pipeline, role
	}
	return "", name
}

// look asks for a flow and hands on each value that comes, until the flow ends, Ctrl-C, or enough was shown. None of these is an
// error.
func look[T any](ctx context.Context, addr, route string, each func(T) error) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	defer context.AfterFunc(ctx, stop)() // where the reader of stdout has stopped, the second ends us
	err := flow(ctx, addr, route, nil, func(b json.RawMessage) error {
		var v T
		if err := json.Unmarshal(b, &v); err != nil {
			return fmt.Errorf("the node runs another version of weir: %w", err)
		}
		return each(v)
	})
	if errors.Is(err, errEnough) || ctx.Err() != nil {
		return nil
	}
	return err
}

// logPrinter prints lines of several nodes.
type logPrinter struct {
	w     io.Writer
	json  bool
	lines []api.LogLine
}

func (p *logPrinter) keep(l api.LogLine) error {
	p.lines = append(p.lines, l)
	return nil
}

// flush prints what was kept, the oldest first.
func (p *logPrinter) flush() error {
	slices.SortStableFunc(p.lines, func(a, b api.LogLine) int { return a.Time.Compare(b.Time) })
	for _, l := range p.lines {
		if err := p.print(l); err != nil {
			return err
		}
	}
	return nil
}

func (p *logPrinter) print(l api.LogLine) error {
	if p.json {
		return writeJSON(p.w, l, false)
	}
	if l.Missed > 0 {
		_, err := fmt.Fprintf(p.w, "%s of %s are missing here\n", plural(uint64(l.Missed), "line"), l.Node)
		return err
	}
	_, err := fmt.Fprintf(p.w, "%s %s %-4s %s\n", clock(l.Time), l.Node, l.Level, printable(strings.ReplaceAll(l.Text, "\n", " ")))
	return err
}

// clock is a time of day, as logs of people have it.
func clock(t time.Time) string { return t.Local().Format("15:04:05.000") }

// completeEdge completes the two roles of an edge.
func completeEdge(cmd *cobra.Command, args []string, text string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 1 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return completeNames(func(st api.Status) (names []string) {
		for _, p := range st.Pipelines {
			names = append(names, p.Roles...)
		}
		return names
	})(cmd, nil, text)
}
