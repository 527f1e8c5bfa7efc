package cli

// This file adds hints to usage errors, for users who guess a subcommand or a flag. A word that other tools use gets
// its hint from a table. Only a word that is in no table is treated as a typo, because similar spelling does not imply
// similar meaning: "stop" is one letter away from "top".

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/base/spellcheck"
)

// A hintRule maps wrong guesses to a hint that names what to type instead.
type hintRule struct {
	guesses string // the words that trigger the hint, separated by spaces
	// scope lists the commands that the hint applies to, separated by spaces. An entry is either the name of a command,
	// or a flag such as --join, which selects all commands that have that flag.
	scope string
	text  string
}

// commandHints holds the hints for unknown subcommands.
var commandHints = []hintRule{
	{"stop kill down shutdown leave quit exit terminate halt restart", "weir cluster",
		"to stop a node, use weir drain NODE or send it SIGTERM; for a pipeline, use weir pause or weir remove"},
	{"nodes node members member peers ps servers voters", "weir cluster status", "to list the nodes, use weir status nodes"},
	{"leader orchestrator master raft operator", "weir cluster status", "to see which node is the leader, use weir status leader"},
	{"ls list get describe inspect show info health state status stats pipelines topics roles", "weir cluster",
		"to see the pipelines and nodes, use weir status"},
	{"join add agent serve server daemon worker start", "weir cluster",
		"to run a node, use weir start; to add it to a cluster, use weir start --join HOST:PORT"},
	{"init bootstrap", "weir", "weir start without --join creates a cluster; for nodes that all have --join, use weir cluster init"},
	{"scale", "weir cluster", "to add a node, use weir start --join HOST:PORT --role ROLE; to remove one, use weir drain NODE"},
	{"simulate simulator simulation chaos", "weir", "to run the simulator, use weir sim"},
	{"deploy create update reload rollout edit", "weir", "to create or update a pipeline, use weir apply FILE"},
	{"rm delete destroy", "weir", "to remove a pipeline, use weir remove PIPELINE; to remove a dead node, use weir cluster evict NODE"},
	{"evict force-leave remove rm delete", "weir cluster", "to remove a dead node, use weir cluster evict NODE"},
	{"cordon decommission drain", "weir cluster", "to take a node out of service, use weir drain NODE"},
	{"exec execute", "weir", "to run a pipeline file, use weir run FILE; to run commands, use weir pipe 'CMD'"},
	{"validate check verify config", "weir", "to check a pipeline file, use weir lint FILE"},
	{"diff", "weir", "to see what a file would change, use weir plan FILE"},
	{"produce publish send push", "weir", "to send lines to a pipeline, use weir put PIPELINE"},
	{"consume subscribe tail", "weir", "to see the records on an edge, use weir peek FROM TO; for a role's log, use weir logs ROLE"},
	{"watch monitor metrics dashboard ui web", "weir", "use weir top, or give a node --http HOST:PORT for its web page and metrics"},
	{"keygen secret", "weir", "to generate a secret, use weir cluster secret"},
	{"backup restore snapshot", "weir", "use weir cluster backup FILE and weir cluster restore FILE"},
	{"dlq", "weir", "to see the dead letters, use weir dead list"},
	{"suspend unpause", "weir", "use weir pause PIPELINE and weir resume PIPELINE"},
	{"ls", "dead token", "the subcommand is list"},
	{"rm delete remove purge", "dead", "to delete dead letters, use weir dead drop"},
	{"retry requeue", "dead", "to retry dead letters, use weir dead replay"},
	{"rm delete remove", "token", "to delete a token, use weir token revoke NAME"},
	{"add new", "token", "to create a token, use weir token create NAME"},
}

// flagHints holds the hints for unknown flags. A guess of a single letter is a short flag.
var flagHints = []hintRule{
	{"roles r", "--role", "use --role ROLE, which may be repeated"},
	{"port p bind bind-addr address addr host listen-addr", "--listen", "use --listen HOST:PORT, as in --listen :7411"},
	{"port p listen bind ui web metrics", "--http", "to serve the web page, the API and metrics, use --http HOST:PORT"},
	{"peers peer seed seeds members cluster connect retry-join bootstrap-server bootstrap-servers brokers initial-cluster", "--join",
		"to reach a cluster, use --join HOST:PORT with the address of any of its nodes"},
	{"host H port server url endpoint address node join bootstrap-server", "--addr", "to choose the node to ask, use --addr HOST:PORT or --addr unix:PATH"},
	{"name node node-name node-id hostname", "--id", "to name the node, use --id NAME"},
	{"advertise-addr advertise-address", "--advertise", "use --advertise HOST[:PORT]"},
	{"bootstrap bootstrap-expect", "--expect", "a node without --join creates a cluster; nodes that start together use --join and --expect N"},
	{"leader orchestrator master server voter", "start", electionHint},
	{"secret password token key encrypt", "--secret-file", "a flag would show the secret to other users: set " + secretEnv + ", or use --secret-file FILE"},
	{"token", "--addr", "a flag would show the token to other users: set WEIR_TOKEN"},
	{"config c f pipeline", "start", "to name the pipeline file, use --file FILE"},
	{"file f filename config c pipeline", "run up apply plan lint test graph sim", "give the pipeline file as an argument, without a flag"},
	{"dir state state-dir storage volume", "--data-dir", "use --data-dir DIR"},
	{"label labels tags", "--tag", "use --tag TAG, which may be repeated"},
	{"workers concurrency parallel parallelism threads procs jobs j", "--capacity", "use --capacity RECORDS"},
	{"workers concurrency parallel parallelism threads jobs P", "--procs", "use --procs NUMBER"},
	{"procs concurrency parallel parallelism threads jobs P", "--workers", "use --workers NUMBER"},
	{"workers concurrency parallel parallelism threads procs jobs j", "run up", "set procs or capacity on the role in the pipeline file"},
	{"nodes replicas scale n", "run up", "set nodes on the role in the pipeline file; weir up starts that many"},
	{"nodes replicas scale n", "start", "each weir start runs one node; weir up FILE starts a whole local cluster"},
	{"role roles", "run up", "this command runs all roles; for a node with some of them, use weir start --role ROLE --file FILE"},
	{"detach d daemon background", "start run up", "weir stays in the foreground: end the command with &, or run it as a service"},
	{"verbose v debug quiet q", "--log-level", "use --log-level debug, info, warn or error"},
	{"env e var", "--set", "to give a value to ${NAME} in the file, use --set NAME=VALUE"},
	{"dry-run", "apply", "to see what a file would change, use weir plan FILE"},
	{"dry-run", "--dry", "use --dry"},
	{"output o format", "--json", "for output that programs can read, use --json"},
	{"follow f", "--watch", "use --watch"},
	{"watch w", "--follow", "use --follow"},
	{"tail lines", "--last", "use --last NUMBER"},
	{"v V", "--version", "use --version"},
	{"n replicas workers peers", "sim", "use --nodes NUMBER"},
	{"loss drop packet-loss", "sim", scenarioHint("loss 5%")},
	{"latency delay jitter", "sim", scenarioHint("delay 50ms jitter 20ms")},
	{"bandwidth", "sim", scenarioHint("bandwidth 1MiB")},
	{"kill crash fail fault faults kill-leader kill-orchestrator", "sim", scenarioHint("at 10s kill leader for 5s")},
	{"partition split", "sim", scenarioHint("at 10s partition leader | rest for 5s")},
	{"duration length time", "sim", scenarioHint("length 60s")},
	{"rate", "sim", scenarioHint("rate 1000")},
}

// electionHint is the hint for a user who tries to choose which node is the orchestrator (the Raft leader).
const electionHint = "the nodes elect the leader among themselves, so leave this out; weir status leader shows which node it is"

// orchestratorRoleGuesses lists the names that users pass to --role in the mistaken belief that this makes a node the
// orchestrator. Such a name is rejected with electionHint, unless the pipeline file really defines a role of that name.
var orchestratorRoleGuesses = []string{"orchestrator", "leader", "master", "coordinator", "controller", "manager", "server", "voter"}

// scenarioHint returns the hint for a user who gives "weir sim" a flag for something that must be set in a scenario file.
// exampleLine shows how it is written there.
func scenarioHint(exampleLine string) string {
	return fmt.Sprintf("that is a line of a scenario, as in %q: save one with weir sim --print >FILE, edit it, and run weir sim --scenario FILE", exampleLine)
}

// findHint returns the text of the first hint for a guess that applies to cmd, or "".
func findHint(hints []hintRule, cmd *cobra.Command, guess string) string {
	inScope := func(scope string) bool {
		flag, isFlag := strings.CutPrefix(scope, "--")
		return scope == cmd.Name() || isFlag && cmd.Flags().Lookup(flag) != nil
	}
	for _, h := range hints {
		if slices.Contains(strings.Fields(h.guesses), guess) && slices.ContainsFunc(strings.Fields(h.scope), inScope) {
			return h.text
		}
	}
	return ""
}

// usageHint returns the text to append to an error from parsing the command line of cmd, or "".
func usageHint(cmd *cobra.Command, err error) string {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		return flagHint(cmd, unknown)
	}
	var guess string
	if n, _ := fmt.Sscanf(err.Error(), "unknown command %q", &guess); n == 1 { // cobra has no type for this error.
		return commandHint(cmd, guess)
	}
	return ""
}

// commandHint returns the text to append to the error for an unknown subcommand of cmd, or "".
func commandHint(cmd *cobra.Command, guess string) string {
	if hint := findHint(commandHints, cmd, strings.ToLower(guess)); hint != "" {
		return ": " + hint
	}
	if !cmd.HasParent() && isYAMLPath(guess) {
		return ": to run a pipeline file, use weir run " + guess
	}
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	if matches := spellcheck.Corrections(guess, names); len(matches) > 0 {
		return "\n\nDid you mean this?\n\t" + strings.Join(matches, "\n\t") + "\n"
	}
	return ""
}

// flagHint returns the text to append to the error for an unknown flag of cmd, or "".
func flagHint(cmd *cobra.Command, unknown *pflag.NotExistError) string {
	guess := unknown.GetSpecifiedName()
	if word, _, _ := strings.Cut(unknown.GetSpecifiedShortnames(), "="); len(word) > 1 { // a long flag with one dash, as in -join
		guess = word
	}
	if hint := findHint(flagHints, cmd, guess); hint != "" {
		return ": " + hint
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	if matches := spellcheck.Corrections(guess, names); len(matches) > 0 {
		return ": did you mean --" + strings.Join(matches, " or --") + "?"
	}
	return ""
}

// startArgumentHint returns the hint for a user who gives "weir start" a positional argument before "--". The command
// accepts only flags there.
func startArgumentHint(arg string) string {
	if isYAMLPath(arg) {
		return fmt.Sprintf("for one node of that pipeline, use weir start --file %s --role ROLE; for all its nodes, use weir up %[1]s", arg)
	}
	if _, _, err := net.SplitHostPort(arg); err == nil {
		return fmt.Sprintf("to join the node at that address, use --join %s; to listen there, use --listen %[1]s", arg)
	}
	return "the program of a role comes after --, and the name of a role after --role"
}

// oneFileArg validates the arguments of subcommands that require exactly one pipeline file. If the argument is missing
// and the current directory has a file with a conventional name, the error suggests that file.
func oneFileArg(cmd *cobra.Command, args []string) error {
	err := argsBetween(1, 1, "one pipeline file, not %d")(cmd, args)
	if len(args) > 0 {
		return err
	}
	for _, name := range []string{"weir.yaml", "weir.yml", "pipeline.yaml", "pipeline.yml"} {
		if _, statErr := os.Stat(name); statErr == nil {
			return fmt.Errorf("%w: did you mean %s %s?", err, cmd.CommandPath(), name)
		}
	}
	return err
}

func isYAMLPath(path string) bool {
	ext := filepath.Ext(path)
	return ext == ".yaml" || ext == ".yml"
}
