package cli

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// runFailingCommand runs a command line in this process, and returns its stderr. The command must fail with the given
// exit code.
func runFailingCommand(t *testing.T, code int, line string) string {
	t.Helper()
	stderr := new(strings.Builder)
	if got := execute(nil, strings.Fields(line), io.Discard, stderr); got != code {
		t.Errorf("weir %s: exit %d, want %d: %s", line, got, code, stderr)
	}
	return stderr.String()
}

// writeRolePipeline writes weir.yaml, with the given keys for the role between its tap and its sink.
func writeRolePipeline(t *testing.T, role string) {
	t.Helper()
	text := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {generate: {records: 1}}}\n  work: {" + role + "}\n  out: {sink: discard}\n"
	if err := os.WriteFile("weir.yaml", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestCommandLineHints(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv(secretEnv, "")
	writeRolePipeline(t, "sh: cat")
	for line, want := range map[string]string{
		"stop":            "weir drain NODE",
		"STOP now":        "weir drain NODE",
		"kill":            "weir drain NODE",
		"down":            "weir drain NODE",
		"nodes":           "weir status nodes",
		"members --json":  "weir status nodes",
		"ps":              "weir status nodes",
		"cluster members": "weir status nodes",
		"cluster status":  "use weir status\n",
		"ls":              "use weir status\n",
		"leader":          "weir status leader",
		"join a:7411":     "weir start --join",
		"serve":           "weir start",
		"simulate":        "weir sim\n",
		"dead ls":         "the subcommand is list",
		"token rm":        "weir token revoke",
		"weir.yaml":       "weir run weir.yaml",
		"log":             "Did you mean this?\n\tlogs\n",
		"stat":            "Did you mean this?\n\tstart\n\tstatus\n",
		"cluster secrte":  "Did you mean this?\n\tsecret\n",
		"pop":             "for \"weir\"\nSee", // not top
		"pull":            "for \"weir\"\nSee", // not put

		"start --roles a":     "use --role ROLE",
		"start --port 1":      "use --listen HOST:PORT",
		"start -p 1":          "use --listen HOST:PORT",
		"start --bind a":      "use --listen HOST:PORT",
		"start --peers=a":     "use --join HOST:PORT",
		"start --seeds a":     "use --join HOST:PORT",
		"start -retry-join a": "use --join HOST:PORT",
		"start -join=a":       "did you mean --join?",
		"start --name a":      "use --id NAME",
		"start --secret a":    "set WEIR_SECRET", // not an abbreviation of --secret-file
		"start --leader":      "the nodes elect the leader",
		"start --workers 2":   "use --capacity",
		"start --datadir d":   "did you mean --data-dir?",
		"start --hello":       "--hello\nSee", // a hidden flag is not suggested
		"start --rate 1":      "--rate\nSee",  // not --role
		"up --port 1":         "use --http HOST:PORT",
		"status --port 1":     "use --addr",
		"status -o json":      "use --json",
		"pipe --workers 2":    "use --procs",
		"run --concurrency 2": "set procs or capacity on the role",
		"apply -f weir.yaml":  "as an argument",
		"sim --loss 5":        `"loss 5%"`,
		"sim --latency 5ms":   `"delay 50ms`,
		"sim --node 5":        "did you mean --nodes?",

		"start --role orchestrator":                  "the nodes elect the leader",
		"start --role work,leader":                   "the nodes elect the leader",
		"start --role orchestrator --file weir.yaml": "the nodes elect the leader",
		"start weir.yaml":                            "weir start --file weir.yaml --role ROLE",
		"start a:7411":                               "--join a:7411",
		"run":                                        "did you mean weir run weir.yaml?",
		"apply":                                      "did you mean weir apply weir.yaml?",
		"sim leader-dies":                            "weir sim --scenario leader-dies",
	} {
		if got := runFailingCommand(t, 2, line); !strings.Contains(got, want) {
			t.Errorf("weir %s: %q, want %q in it", line, got, want)
		}
	}
}

func TestPipelineFileHints(t *testing.T) {
	t.Chdir(t.TempDir())
	for role, want := range map[string]string{
		"sh: cat, replicas: 3":                      "write nodes for",
		"sh: cat, workers: 3":                       "write procs for",
		"sh: cat, max_retries: 3":                   "write attempts",
		"sh: cat, dependsOn: in":                    "the graph connects the roles",
		"image: alpine":                             "not containers",
		"sh: cat, name: a":                          `did you mean "sink.name"?`, // not rate
		"sh: cat, porcs: 3":                         `did you mean "procs"?`,
		"http: 'http://localhost', procs: 3":        "write capacity",
		"http: 'http://localhost', deadline: 3s":    "timeout: 2m",
		"http: {url: 'http://localhost', procs: 3}": "write capacity with the role",
		"sh: cat, batch: 32":                        "as in batch: {lines: 32}",
		"sh: cat, batch: true":                      "as in batch: {lines: 256, wait: 50ms}",
		"sh: cat, batch: {size: 32}":                "write lines",
	} {
		writeRolePipeline(t, role)
		if got := runFailingCommand(t, 78, "lint weir.yaml"); !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q in it", role, got, want)
		}
	}
}

// TestHintTables checks that every guess of every rule leads to that rule's hint, and that hints name only commands and
// flags that exist.
func TestHintTables(t *testing.T) {
	weir := NewRootCommand(nil)
	commands := append(visibleSubcommands(weir), weir)
	isSubcommand := func(cmd *cobra.Command, name string) bool {
		return slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return sub.Name() == name })
	}
	isFlag := func(cmd *cobra.Command, name string) bool {
		return cmd.Flags().Lookup(name) != nil || len(name) == 1 && cmd.Flags().ShorthandLookup(name) != nil
	}
	check := func(hints []hintRule, exists func(*cobra.Command, string) bool) {
		for _, h := range hints {
			for _, guess := range strings.Fields(h.guesses) {
				if !slices.ContainsFunc(commands, func(c *cobra.Command) bool { return !exists(c, guess) && findHint(hints, c, guess) == h.text }) {
					t.Errorf("%s never gets the hint %q", guess, h.text)
				}
			}
			for _, m := range regexp.MustCompile(`(?:use|and|with) weir ((?:[a-z]+ ?)+)`).FindAllStringSubmatch(h.text, -1) {
				if cmd, rest, _ := weir.Find(strings.Fields(m[1])); cmd.HasSubCommands() && len(rest) > 0 {
					t.Errorf("%q: there is no command weir %s", h.text, m[1])
				}
			}
			for _, m := range regexp.MustCompile(`--([a-z-]+)`).FindAllStringSubmatch(h.scope+" "+h.text, -1) {
				if !slices.ContainsFunc(commands, func(c *cobra.Command) bool { return isFlag(c, m[1]) }) {
					t.Errorf("%q: there is no flag %s", h.text, m[0])
				}
			}
		}
	}
	check(commandHints, isSubcommand)
	check(flagHints, isFlag)
}

func TestHelpListsCommandsFirst(t *testing.T) {
	help := new(strings.Builder)
	execute(nil, []string{"--help"}, help, t.Output())
	paragraphs := strings.Split(help.String(), "\n\n")
	if len(paragraphs) < 3 || !strings.Contains(paragraphs[2], "\n  run ") || !strings.HasPrefix(paragraphs[len(paragraphs)-1], "Exit codes:") {
		t.Errorf("want the commands after the summary and the usage, and the exit codes last:\n%s", help)
	}
}
