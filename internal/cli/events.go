package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"weir/node/api"
)

// newEventsCommand returns "weir events", which prints the changes to the cluster that a node has observed, such as
// elections and nodes that joined or died.
func newEventsCommand() *cobra.Command {
	var follow, jobs bool
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show what has changed in the cluster",
		Long: `events prints changes in the cluster: nodes that joined, left, died or became unhealthy, elections and voters, pipeline
states, and partition assignments. A node remembers the last 1,024 events that it saw itself, and learns of earlier
elections and lost leaders from its peers. Events from before it started have a - instead of a time.`,
		Example: "  weir events --follow",
		Args:    cobra.NoArgs,
	}
	client := newNodeClient(cmd, "print a JSON object for each event")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new ones until Ctrl-C")
	cmd.Flags().BoolVar(&jobs, "jobs", false, "follow, and also show each job that is accepted or finishes")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		route := fmt.Sprintf("GET /v1/events?follow=%t&jobs=%t", follow || jobs, jobs)
		// followStream calls the function for each event, until the node ends the response or the user presses Ctrl-C.
		return followStream(cmd.Context(), client.addr, route, func(e api.Event) error {
			if client.asJSON {
				return writeJSON(cmd.OutOrStdout(), e, false)
			}
			name := e.Kind
			if name == "claim" { // Users know these events as changes in what a role reads.
				name = "role"
			}
			if e.Name != "" {
				name += " " + e.Name
			}
			timestamp := "-"
			// An event has no time if it happened before the node joined the cluster.
			if !e.Time.IsZero() {
				timestamp = formatTimeOfDay(e.Time)
			}
			// The second column is the event's index in the Raft log.
			return printf(cmd, "%-12s %6d  %s %s\n", timestamp, e.Index, name, e.Text)
		})
	})
	return cmd
}
