package cli

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commandDocPages maps a command to the page that explains it and its subcommands. The command reference links to that
// page instead of repeating the long help.
var commandDocPages = map[string]string{
	"apply":     "../guides/run-a-cluster.md#manage-pipelines",
	"bench":     "../figures.md#one-hop",
	"cluster":   "../guides/run-a-cluster.md",
	"dead":      "dead-letters.md",
	"drain":     "../guides/run-a-cluster.md#stop-a-node",
	"jobs":      "connectors/jobs.md",
	"lint":      "pipeline.md#check-a-file",
	"logs":      "../guides/monitoring.md",
	"mapreduce": "mapreduce.md",
	"pause":     "../guides/run-a-cluster.md#manage-pipelines",
	"peek":      "../guides/monitoring.md",
	"pipe":      "shell-pipes.md",
	"plan":      "second-runs.md",
	"remove":    "../guides/run-a-cluster.md#manage-pipelines",
	"resume":    "../guides/run-a-cluster.md#manage-pipelines",
	"run":       "pipeline.md#ways-to-run-a-file",
	"schema":    "pipeline.md#yaml",
	"sim":       "operations/simulator.md",
	"start":     "../guides/run-a-cluster.md#start-a-cluster",
	"submit":    "connectors/jobs.md",
	"test":      "tests.md",
	"token":     "api.md#tokens",
	"top":       "../guides/monitoring.md",
	"trigger":   "schedules.md",
	"up":        "pipeline.md#ways-to-run-a-file",
	"why":       "../guides/monitoring.md",

	"cluster backup":  "operations/backups.md#back-up-and-restore",
	"cluster evict":   "operations/backups.md#remove-or-replace-a-dead-node",
	"cluster recover": "operations/backups.md#recover-from-a-lost-quorum",
	"cluster restore": "operations/backups.md#back-up-and-restore",
}

// commandsIntro is the start of the command reference. Apostrophes stand for backticks, which a raw string cannot hold.
const commandsIntro = `# Commands

This page lists every command and flag. 'weir COMMAND --help' adds details and examples.

You can set most flags with an environment variable. Here 'WEIR_PROCS=2' does the same as '--procs 2':

'''sh
seq 20 | weir pipe --procs 2 "grep 1" "wc -l"
seq 20 | WEIR_PROCS=2 weir pipe "grep 1" "wc -l"
'''

'''output
11
11
'''

An empty flag, argument or variable is an error. All commands share one table of [exit codes](operations/troubleshooting.md#exit-codes).

<!-- Generated from the help texts by: go test ./internal/cli -run TestCommandsPage -update -->
`

// TestCommandsPage checks that docs/reference/commands.md matches the help texts. -update regenerates the page.
func TestCommandsPage(t *testing.T) {
	commands := visibleSubcommands(NewRootCommand(nil))
	shared := sharedFlags(commands)
	page := new(strings.Builder)
	page.WriteString(strings.ReplaceAll(commandsIntro, "'", "`"))
	fmt.Fprintf(page, "\n## Shared flags\n\nThe usage line of each command names the shared flags that it takes.\n\n```text\n%s```\n", shortenBoolUsage(shared).FlagUsagesWrapped(120))
	for _, cmd := range commands {
		if cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		writeCommandSection(page, cmd, shared)
	}
	checkGolden(t, filepath.Join("..", repoRoot, "docs", "reference", "commands.md"), page.String())
}

// visibleSubcommands returns all descendants of parent that are not hidden, in depth-first order.
func visibleSubcommands(parent *cobra.Command) (commands []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if !cmd.Hidden {
			commands = append(commands, cmd)
			commands = append(commands, visibleSubcommands(cmd)...)
		}
	}
	return commands
}

// flagHelpKey returns a value that is equal for two flags if their help is.
func flagHelpKey(f *pflag.Flag) [4]string {
	return [4]string{f.Name, f.Shorthand, f.Usage, f.DefValue}
}

// sharedFlags returns the flags that have identical help in several commands, and in most of the commands that have a
// flag of that name.
func sharedFlags(commands []*cobra.Command) *pflag.FlagSet {
	var all []*pflag.Flag
	byName := make(map[string]int)
	byHelp := make(map[[4]string]int)
	for _, cmd := range commands {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			all = append(all, f)
			byName[f.Name]++
			byHelp[flagHelpKey(f)]++
		})
	}
	shared := pflag.NewFlagSet("", pflag.ContinueOnError)
	for _, f := range all {
		uses := byHelp[flagHelpKey(f)]
		common := uses > 1 && 2*uses > byName[f.Name]
		if common && !f.Hidden && shared.Lookup(f.Name) == nil {
			shared.AddFlag(f)
		}
	}
	return shared
}

// writeCommandSection writes the section for cmd. Shared flags appear only by name in the usage line, and the others
// are listed with their help.
func writeCommandSection(page *strings.Builder, cmd *cobra.Command, shared *pflag.FlagSet) {
	usage := strings.TrimSuffix(cmd.UseLine(), " [flags]")
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "procs" || f.Name == "workers" {
			f.DefValue = "one per CPU" // The page must be the same on every machine.
		}
		if s := shared.Lookup(f.Name); s != nil && flagHelpKey(s) == flagHelpKey(f) {
			usage += " [--" + f.Name + "]"
		} else {
			own.AddFlag(f)
		}
	})
	path := strings.Fields(cmd.CommandPath())
	summary := cmd.Short
	details := ""
	if link := cmp.Or(commandDocPages[strings.Join(path[1:], " ")], commandDocPages[path[1]]); link != "" {
		summary = fmt.Sprintf("[%s](%s)", cmd.Short, link)
	} else if cmd.Long != "" {
		details = "\n" + cmd.Long + "\n"
	}
	fmt.Fprintf(page, "\n%s %s\n\n%s.\n\n", strings.Repeat("#", len(path)), cmd.CommandPath(), summary)
	fmt.Fprintf(page, "```text\n%s\n%s%s```\n", usage, shortenBoolUsage(own).FlagUsagesWrapped(120), details)
}
