package cli

import (
	"cmp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newTokenCommand returns "weir token", the parent of the subcommands that manage bearer tokens for the HTTP API.
func newTokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke tokens for the HTTP API",
		Long: `Anyone who can reach the --http address of a node can see names and statistics. Everything else needs a token, which is
valid on every node of the cluster. Send it as "Authorization: Bearer TOKEN"; the weir command reads it from
WEIR_TOKEN. The Unix socket of a node needs no token.`,
		Example: "  weir token create dashboard --can read",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newTokenCreateCommand(), newTokenListCommand(), newTokenRevokeCommand())
	return cmd
}

func newTokenCreateCommand() *cobra.Command {
	var req api.NewToken // the body of the request that creates a token
	var rights []string
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a token, and print it once",
		Long: `create prints a new token. The cluster keeps only its hash. Each permission includes those above it:

  read    see what jobs, records, dead letters and logs contain
  submit  submit, retry and cancel jobs, put records, register processors
  admin   change pipelines, nodes and tokens`,
		Example:           "  weir token create shop --can submit --for pages --ttl 720h",
		Args:              argsBetween(1, 1, "a name for the token, not %d arguments"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	// newNodeClient adds the flag --addr to cmd. Its second argument is the help text of --json, and "" omits that flag.
	client := newNodeClient(cmd, "")
	flags.StringSliceVar(&rights, "can", []string{"read"}, "the token's `PERMISSION`: read, submit or admin, or a list with commas")
	setFlagCompletions(cmd, "can", "read", "submit", "admin")
	flags.StringVar(&req.Pipeline, "for", "", "allow only requests that name this `PIPELINE`")
	flags.DurationVar(&ttl, "ttl", 0, "let the token expire after this `TIME`, such as 720h (default never)")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if flags.Changed("ttl") && ttl < time.Millisecond {
			return exitcode.Errorf(exitcode.Usage, "--ttl %s: choose a duration of 1ms or more", ttl)
		}
		// A token has a single permission level, req.Can. Each level includes the lower ones, so keep the highest that is listed.
		for _, name := range rights {
			switch right := api.Right(name); {
			case !slices.Contains(api.Rights, right):
				return exitcode.Errorf(exitcode.Usage, "--can %s: choose read, submit or admin", name)
			case right.Includes(req.Can):
				req.Can = right
			}
		}
		req.Name, req.TTLMS = args[0], ttl.Milliseconds()
		var token api.Token
		if err := client.call("POST /v1/tokens", req, &token); err != nil {
			return err
		}
		return printf(cmd, "%s\n", token.Secret)
	})
	return cmd
}

func newTokenListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the tokens, without their secrets", Example: "  weir token list", Args: cobra.NoArgs}
	client := newNodeClient(cmd, "print JSON")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		var list api.Tokens
		if err := client.call("GET /v1/tokens", nil, &list); err != nil {
			return err
		}
		return client.printResponse(list, formatTokenList(list.Tokens))
	})
	return cmd
}

func formatTokenList(tokens []api.Token) string {
	t := terminal.NewTable("NAME", "CAN", "FOR", "CREATED", "EXPIRES")
	for _, token := range tokens {
		expires := formatUnixMilli(token.ExpiresMS)
		if token.ExpiresMS == 0 {
			expires = "never"
		} else if token.ExpiresMS <= time.Now().UnixMilli() {
			expires = "expired"
		}
		t.AddRow(token.Name, string(token.Can), cmp.Or(token.Pipeline, "-"), formatUnixMilli(token.CreatedMS), expires)
	}
	return formatTable(t, "tokens") // prints "no tokens" if the table is empty
}

func newTokenRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "revoke NAME",
		Short:             "Revoke a token, and end the requests that use it",
		Example:           "  weir token revoke shop",
		Args:              argsBetween(1, 1, "the name of a token, not %d arguments"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	client := newNodeClient(cmd, "")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if err := client.call(api.Path("DELETE /v1/tokens/%s", args[0]), nil, nil); err != nil {
			return err
		}
		return printf(cmd, "token %s is revoked\n", args[0])
	})
	return cmd
}
