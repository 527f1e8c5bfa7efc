package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"weir/internal/cli/benchmark"
)

// newBenchCommand returns "weir bench", which measures the throughput and latency of links between local processes.
// Package benchmark does the work.
func newBenchCommand() *cobra.Command {
	cfg := benchmark.Config{Size: benchmark.DefaultRecordSize}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure records per second between processes, compared with raw QUIC and TLS",
		Long: `bench measures how many records a second go from a tap through copying roles to a sink. Each of these is a node
in a process of its own, on loopback UDP. It measures in rounds, and prints medians. A round has four parts:

  raw QUIC   one stream of quic-go with its defaults and mutual TLS, written 128 KiB at a time
  weir       as many records as possible, until all are acked end to end
  raw TLS    one TLS 1.3 connection over TCP, written likewise
  light      a record every millisecond, and how long each took from tap to sink

CPU is the total of all processes at full load. All hops share this machine's cores, so compare a run of several
hops with a run of --hops 1 under the same conditions.`,
		Example: "  weir bench\n  weir bench --hops 3 --size 1KiB --json\n  weir bench --size 16KiB --data text --compress zstd",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.IntVar(&cfg.Hops, "hops", 1, fmt.Sprintf("`NUMBER` of links that a record crosses, 1 to %d", benchmark.MaxHops))
	flags.Var(&cfg.Size, "size", "bytes of a record's body, up to 16MiB")
	flags.StringVar(&cfg.Data, "data", benchmark.DataRandom, "`KIND` of data in the records: random bytes, or text like that of logs")
	flags.StringVar(&cfg.Compress, "compress", "auto", "`CODEC` of the links: auto, off, s2 or zstd")
	flags.IntVar(&cfg.Rounds, "rounds", benchmark.DefaultRounds, fmt.Sprintf("`NUMBER` of rounds of 1.5 s each, 1 to %d", benchmark.MaxRounds))
	flags.StringVar(&cfg.HTTP, "http", "", "serve the page and metrics on loopback `HOST:PORT`, to measure the cost of monitoring")
	flags.BoolVar(&cfg.JSON, "json", false, "print the statistics as one JSON object")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		// The benchmark's nodes form a cluster of their own, with a random secret.
		return benchmark.Run(cfg, newSecret(), cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	return cmd
}

// newBenchNodeCommand returns the hidden subcommand that each child process of "weir bench" runs.
func newBenchNodeCommand() *cobra.Command {
	return &cobra.Command{Use: "bench-node", Hidden: true, Args: cobra.NoArgs, RunE: wrapRunE(func(cmd *cobra.Command, _ []string) error {
		return benchmark.Serve(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout())
	})}
}
