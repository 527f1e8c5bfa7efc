package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"weir/node/api"
)

func newEvents() *cobra.Command {
	var on, jobs bool
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show what has changed in the cluster",
		Long: `events prints changes in the cluster: nodes that joined, left, died or were found sick, elections and voters, pipeline
states, and partition assignments. A node remembers the last 1,024 events that it saw itself. Older events have a -
instead of a time.`,
		Example: "  weir events --follow",
		Args:    cobra.NoArgs,
	}
	client := newClient(cmd, "print a JSON object for each event")
	cmd.Flags().BoolVarP(&on, "follow", "f", false, "keep printing new ones until Ctrl-C")
	cmd.Flags().BoolVar(&jobs, "jobs", false, "follow, and also show each job that is accepted or ends")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		route := fmt.Sprintf("GET /v1/events?follow=%t&jobs=%t", on || jobs, jobs)
		return look(cmd.Context(), client.addr, route, func(e api.Event) error {
			if client.json {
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
			return printf(cmd, "%-12s %6d  %s %s\n", at, e.Index, name, e.Text)
		})
	})
	return cmd
}
