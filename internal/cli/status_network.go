package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/node/api"
)

const statusNetworkHelp = `network shows how each pair of nodes that needs a path is connected, and what would make that path direct.

  ADDRESS     on a direct path, the address at which the other node sees this one; otherwise its own
  FOR         why the path is needed: records, state, votes, or to reach the leader
  PATH        direct; relayed by another node; ssh; missing; unknown: neither node responds
  ROUND TRIP  the time for a packet and its response`

func newStatusNetworkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "network",
		Short:   "Show how the nodes reach each other",
		Long:    statusNetworkHelp,
		Example: "  weir status network\n  weir status network --json | jq .paths",
		Args:    cobra.NoArgs,
	}
	client := newNodeClient(cmd, "print JSON")
	cmd.RunE = wrapRunE(func(*cobra.Command, []string) error {
		var network api.Network
		if err := client.call("GET /v1/network", nil, &network); err != nil {
			return err
		}
		return client.printResponse(network, formatNetwork(network))
	})
	return cmd
}

// formatNetwork returns the table of paths, followed by the remedies and the work of the relays.
func formatNetwork(network api.Network) string {
	if len(network.Paths) == 0 {
		return "no two nodes need a path\n"
	}
	t := terminal.NewTable("NODE", "ADDRESS", "PEER", "ADDRESS", "FOR", "PATH", ">ROUND TRIP")
	for _, p := range network.Paths {
		path, roundTrip := p.Path, "-"
		if p.Relay != "" {
			path += " by " + p.Relay
		}
		if p.RTTMS > 0 {
			roundTrip = fmt.Sprintf("%.1f ms", p.RTTMS)
		}
		t.AddRow(p.Node, p.Addr, p.Peer, p.PeerAddr, p.For, path, roundTrip)
	}
	b := new(strings.Builder)
	writeTable(b, t)
	for _, p := range network.Paths {
		if p.Remedy != "" {
			fmt.Fprintln(b, terminal.Sanitize(fmt.Sprintf("%s and %s: %s", p.Node, p.Peer, p.Remedy)))
		}
	}
	for _, r := range network.Relays {
		fmt.Fprintf(b, "%s has relayed %s packets, and dropped %s\n", terminal.Sanitize(r.Node), formatCount(r.Forwarded), formatCount(r.Dropped))
	}
	return strings.TrimPrefix(b.String(), "\n")
}

// writeVoterPathRisk adds the line of "weir status" for two voters without a direct path.
func writeVoterPathRisk(b *strings.Builder, r api.Risk) {
	problem := "do not reach each other"
	if r.Relay != "" {
		problem = "reach each other only through " + r.Relay
	}
	fmt.Fprintf(b, "voters %s, which puts the quorum at risk: see weir status network\n",
		terminal.Sanitize(strings.Join(r.Voters, " and ")+" "+problem))
}
