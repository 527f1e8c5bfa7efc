package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// completionTimeout is how long shell completion waits for a running cluster to supply names.
const completionTimeout = time.Second

// newCompletionCommand returns "weir completion", which prints a shell completion script. The script calls back into
// weir, where the functions of this file supply candidates such as the names of a running cluster's pipelines.
func newCompletionCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "completion bash|zsh|fish",
		Short: "Print a shell completion script",
		Long: `completion prints a script for a shell. The shell then completes commands, flags and files, and the pipelines, roles
and nodes of the running cluster.`,
		Example: `  source <(weir completion bash)                               # this shell
  weir completion bash > ~/.local/share/bash-completion/completions/weir
  weir completion zsh > "${fpath[1]}/_weir"
  weir completion fish > ~/.config/fish/completions/weir.fish`,
		Args:      argsBetween(1, 1, "a shell, not %d arguments"), // exactly one argument; the text completes the error message
		ValidArgs: []string{"bash", "zsh", "fish"},
	}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error { // wrapRunE gives each error an exit code.
		switch root, w := cmd.Root(), cmd.OutOrStdout(); args[0] {
		case "bash":
			return root.GenBashCompletionV2(w, true) // with descriptions of the candidates
		case "zsh":
			return root.GenZshCompletion(w)
		case "fish":
			return root.GenFishCompletion(w, true)
		}
		return exitcode.Errorf(exitcode.Usage, "completion for %s is not available: choose bash, zsh or fish", args[0])
	})
	return cmd
}

// newNameCompleter returns a function that completes a subcommand's only argument. The candidates are what listNames
// extracts from the cluster's status.
func newNameCompleter(listNames func(api.Status) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		st, err := fetchStatus(ctx, cmd.Flag("addr").Value.String())
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return listNames(st), cobra.ShellCompDirectiveNoFileComp
	}
}

// setFlagCompletions registers words as the candidates for a flag's value. If none matches, the shell completes file
// names.
func setFlagCompletions(cmd *cobra.Command, flag string, words ...string) {
	if err := cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveDefault)); err != nil {
		panic(fmt.Sprintf("complete --%s: %v", flag, err)) // Our bug: the flag does not exist, or is registered twice.
	}
}

// completeFile completes a subcommand's only argument with the names of pipeline files.
func completeFile(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return []string{"yaml", "yml"}, cobra.ShellCompDirectiveFilterFileExt
}

// nodeNamesInState returns a function that lists the nodes that are in one of the given states.
func nodeNamesInState(states ...string) func(api.Status) []string {
	return func(st api.Status) (names []string) {
		for _, n := range st.Nodes {
			if slices.Contains(states, n.State) {
				names = append(names, n.ID)
			}
		}
		return names
	}
}

// pipelineAndRoleNames lists each pipeline, and each of its roles as PIPELINE/ROLE.
func pipelineAndRoleNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Name)
		for _, role := range p.Roles {
			names = append(names, p.Name+"/"+role)
		}
	}
	return names
}

// pausedNames lists the pipelines and roles that are paused.
func pausedNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Paused...)
	}
	return names
}

// pipelineNames lists the names of the pipelines in st.
func pipelineNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Name)
	}
	return names
}
