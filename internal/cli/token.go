package cli

import (
	"cmp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

func newToken() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create, list and revoke tokens for the HTTP API",
		Long: `Anyone who can reach the --http address of a node can see names and figures. Everything else needs a token, which is
valid on every node of the cluster. Send it as "Authorization: Bearer TOKEN"; the weir command reads it from
WEIR_TOKEN. The Unix socket of a node needs no token.`,
		Example: "  weir token create dashboard --can read",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newTokenCreate(), newTokenList(), newTokenRevoke())
	return cmd
}

func newTokenCreate() *cobra.Command {
	var asked api.NewToken
	var can []string
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Make a token, and print it once",
		Long: `create prints a new token. The cluster keeps only its hash. Each right includes those above it:

  read    see what jobs, records, dead letters and logs contain
  submit  submit, retry and cancel jobs, put records, register processors
  admin   change pipelines, nodes and tokens`,
		Example:           "  weir token create shop --can submit --for pages --ttl 720h",
		Args:              takes(1, 1, "a name for the token, not %d arguments"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	client := newClient(cmd, "")
	flags.StringSliceVar(&can, "can", []string{"read"}, "what the token allows: the `RIGHT` read, submit or admin, or a list with commas")
	completeFlag(cmd, "can", "read", "submit", "admin")
	flags.StringVar(&asked.Pipeline, "for", "", "allow only requests that name this `PIPELINE`")
	flags.DurationVar(&ttl, "ttl", 0, "let the token expire after this `TIME`, as 720h (default never)")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if flags.Changed("ttl") && ttl < time.Millisecond {
			return exitcode.Errorf(exitcode.Usage, "--ttl %s: choose a time from 1ms on", ttl)
		}
		for _, name := range can {
			switch right := api.Right(name); {
			case !slices.Contains(api.Rights, right):
				return exitcode.Errorf(exitcode.Usage, "--can %s: choose read, submit or admin", name)
			case right.Includes(asked.Can):
				asked.Can = right
			}
		}
		asked.Name, asked.TTLMS = args[0], ttl.Milliseconds()
		var made api.Token
		if err := client.call("POST /v1/tokens", asked, &made); err != nil {
			return err
		}
		return printf(cmd, "%s\n", made.Secret)
	})
	return cmd
}

func newTokenList() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the tokens, without their secrets", Example: "  weir token list", Args: cobra.NoArgs}
	client := newClient(cmd, "print JSON")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		var list api.Tokens
		if err := client.call("GET /v1/tokens", nil, &list); err != nil {
			return err
		}
		return client.print(list, tokensText(list.Tokens))
	})
	return cmd
}

func tokensText(tokens []api.Token) string {
	t := terminal.NewTable("NAME", "CAN", "FOR", "CREATED", "EXPIRES")
	for _, token := range tokens {
		expires := when(token.ExpiresMS)
		if token.ExpiresMS == 0 {
			expires = "never"
		} else if token.ExpiresMS <= time.Now().UnixMilli() {
			expires = "expired"
		}
		t.AddRow(token.Name, string(token.Can), cmp.Or(token.Pipeline, "-"), when(token.CreatedMS), expires)
	}
	return listText(t, "tokens")
}

func newTokenRevoke() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "revoke NAME",
		Short:             "Revoke a token, and end the requests that use it",
		Example:           "  weir token revoke shop",
		Args:              takes(1, 1, "the name of a token, not %d arguments"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if err := client.call(api.Path("DELETE /v1/tokens/%s", args[0]), nil, nil); err != nil {
			return err
		}
		return printf(cmd, "token %s is revoked\n", args[0])
	})
	return cmd
}
