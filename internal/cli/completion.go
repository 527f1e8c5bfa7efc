package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/node/api"
)

// completeWait is how long a shell waits for the names of a running cluster.
const completeWait = time.Second

func newCompletion() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "completion bash|zsh|fish",
		Short: "Print a shell completion script",
		Long: `completion prints a script for a shell. The shell then completes verbs, flags and files, and the pipelines, roles
and nodes of the running cluster.`,
		Example: `  source <(weir completion bash)                               # this shell
  weir completion bash > ~/.local/share/bash-completion/completions/weir
  weir completion zsh > "${fpath[1]}/_weir"
  weir completion fish > ~/.config/fish/completions/weir.fish`,
		Args:      takes(1, 1, "a shell, not %d arguments"),
		ValidArgs: []string{"bash", "zsh", "fish"},
	}
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		switch root, w := cmd.Root(), cmd.OutOrStdout(); args[0] {
		case "bash":
			return root.GenBashCompletionV2(w, true)
		case "zsh":
			return root.GenZshCompletion(w)
		case "fish":
			return root.GenFishCompletion(w, true)
		}
		return exitcode.Errorf(exitcode.Usage, "completion for %s is not there: choose bash, zsh or fish", args[0])
	})
	return cmd
}

// completeNames completes the only argument of a verb with names that the cluster has.
func completeNames(names func(api.Status) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completeWait)
		defer cancel()
		st, err := askStatus(ctx, cmd.Flag("addr").Value.String())
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return names(st), cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlag completes the value of a flag with words, or a file where none begins so.
func completeFlag(cmd *cobra.Command, flag string, words ...string) {
	if err := cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveDefault)); err != nil {
		panic(fmt.Sprintf("complete --%s: %v", flag, err)) // the flag is ours: there is no such flag, or it is completed already
	}
}

// completeFile completes the only argument of a verb with pipeline files.
func completeFile(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return []string{"yaml", "yml"}, cobra.ShellCompDirectiveFilterFileExt
}

// nodesIn returns a function that names the nodes in one of the states.
func nodesIn(states ...string) func(api.Status) []string {
	return func(st api.Status) (names []string) {
		for _, n := range st.Nodes {
			if slices.Contains(states, n.State) {
				names = append(names, n.ID)
			}
		}
		return names
	}
}

// pausable are the pipelines and their roles.
func pausable(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Name)
		for _, role := range p.Roles {
			names = append(names, p.Name+"/"+role)
		}
	}
	return names
}

// resumable is what was paused.
func resumable(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Paused...)
	}
	return names
}
