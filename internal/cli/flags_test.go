package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSetFlagsFromEnv(t *testing.T) {
	env := map[string]string{"WEIR_VOTERS": "5", "WEIR_LOG_LEVEL": "debug", "WEIR_SET": "a=b=c", "WEIR_MEMORY": "1GiB"}
	lookup := func(name string) (string, bool) { v, ok := env[name]; return v, ok }
	flags := newUpCommand(nil).Flags()
	if err := flags.Parse([]string{"--memory", "32KiB"}); err != nil {
		t.Fatal(err)
	}
	if err := setFlagsFromEnv(flags, lookup); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"voters": "5", "log-level": "debug", "memory": "32KiB", "json": "false"} {
		if got := flags.Lookup(name).Value.String(); got != want {
			t.Errorf("--%s is %s, want %s", name, got, want)
		}
	}
	if got := flags.Lookup("set").Value.(variablesFlag)["a"]; got != "b=c" {
		t.Errorf("--set gave %q", got)
	}
	for value, want := range map[string]string{
		"much": "WEIR_MEMORY=much: expected a size, such as 64MiB or 65536",
		"":     "WEIR_MEMORY is empty: give it a value, or unset it",
	} {
		env = map[string]string{"WEIR_MEMORY": value}
		if err := setFlagsFromEnv(newUpCommand(nil).Flags(), lookup); err == nil || err.Error() != want {
			t.Errorf("setFromEnv: %v, want %s", err, want)
		}
	}
}

func TestRemoveFlagEnvVars(t *testing.T) {
	env := []string{"PATH=/bin", "WEIR_HTTP=x", "WEIR_SECRET=s", "WEIR_LOG_LEVEL=debug", "WEIR_ANYTHING=1", "WEIR_ROLE=r"}
	got := removeFlagEnvVars(env, newStartCommand(nil).Flags())
	if diff := cmp.Diff([]string{"PATH=/bin", "WEIR_SECRET=s", "WEIR_ANYTHING=1"}, got); diff != "" {
		t.Errorf("withoutFlags (-want +got):\n%s", diff)
	}
	if len(env) != 6 || env[1] != "WEIR_HTTP=x" {
		t.Error("it changed what it was given")
	}
}

// TestUsage checks the command lines that need no node. A mistake must exit with code 2 and say where to find help.
func TestUsage(t *testing.T) {
	tests := []struct {
		args string
		code int
		want string // a substring of stderr
	}{
		{"", 0, ""},
		{"--help", 0, ""},
		{"version", 0, ""},
		{"--version", 0, ""},
		{"--json", 2, "unknown flag: --json"},
		{"version --json", 0, ""},
		{"nosuch", 2, `unknown command "nosuch" for "weir"`},
		{"statsu", 2, "Did you mean this?\n\tstatus"},
		{"up", 2, "up takes one pipeline file, not 0\nSee \"weir up --help\"."},
		{"up a b", 2, "up takes one pipeline file, not 2"},
		{"up a --votrs 3", 2, "unknown flag: --votrs"},
		{"up a --voters 9", 2, "--voters 9: choose 1 to 5"},
		{"up a --kill-orchestrator -1s", 2, "choose a duration of 0 or more"},
		{"up a --memory 64", 78, "a: there is no such file"},
		{"up a --set x", 2, "weir: --set x: want NAME=VALUE\n"},
		{"up a --log-level loud", 2, "weir: --log-level loud: choose debug, info, warn or error\n"},
		{"up a --voters many", 2, "weir: --voters many: expected a number\n"},
		{"up a --kill-orchestrator soon", 2, "weir: --kill-orchestrator soon: expected a duration, such as 1s or 500ms; the largest unit is h\n"},
		{"up a --json=maybe", 2, "weir: --json maybe: must be true or false\n"},
		{"up a --data-dir=", 2, "weir: --data-dir is empty: give it a value, or leave it out\n"},
		{"status --addr=", 2, "weir: --addr is empty: give it a value, or leave it out\n"},
		{"drain ''", 2, "weir: argument 1 is empty: give it a value, or leave it out\n"},
		{"dead drop --all ''", 2, "weir: argument 1 is empty: give it a value, or leave it out\n"},
		{"lint", 2, "lint takes one pipeline file, not 0"},
		{"pipe", 2, "pipe takes at least one command"},
		{"pipe cat -j -1", 2, "-j -1: choose 1 to 4096"},
		{"pipe cat -j 0", 2, "-j 0: choose 1 to 4096"},
		{"pipe cat -j 4097", 2, "-j 4097: choose 1 to 4096"},
		{"status x", 2, "unknown command"},
		{"status --addr x", 2, "an address is unix:PATH, HOST:PORT, http://HOST:PORT or https://HOST:PORT"},
		{"status --addr http://127.0.0.1:1", 69, "no node responds at http://127.0.0.1:1"},
		{"status --addr 127.0.0.1:1", 69, "no node responds at 127.0.0.1:1 (connection refused): check the address"},
		{"cluster nosuch", 2, "unknown command"},
		{"cluster init x", 2, "unknown command"},
		{"start --join 127.0.0.1:1", 2, "--join needs the secret of the cluster"},
	}
	t.Setenv(secretEnv, "")
	for _, tt := range tests {
		t.Run(tt.args, func(t *testing.T) {
			var stdout, stderr bytes.Buffer
			args := strings.Fields(tt.args)
			for i := range args {
				args[i] = strings.Trim(args[i], "'")
			}
			code := execute(nil, args, &stdout, &stderr)
			if code != tt.code || !strings.Contains(stderr.String(), tt.want) {
				t.Errorf("exit %d, stderr:\n%s\nwant %d, %q", code, &stderr, tt.code, tt.want)
			}
			if code == 0 && stdout.Len() == 0 {
				t.Error("nothing on stdout")
			}
			if code != 0 && stdout.Len() > 0 {
				t.Errorf("stdout:\n%s", &stdout)
			}
		})
	}
}

func TestTimeoutEnvVarDoesNotLimitRuns(t *testing.T) {
	flags := newUpCommand(nil).Flags()
	err := setFlagsFromEnv(flags, func(name string) (string, bool) { return "1s", name == "WEIR_TIMEOUT" })
	if err != nil || flags.Changed("timeout") {
		t.Errorf("the timeout is %v: %v", flags.Lookup("timeout").Value, err)
	}
}
