package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
)

// TestServiceSettings checks that every setting suggested in the service's environment file reaches "weir start",
// together with the flags in the unit file.
func TestServiceSettings(t *testing.T) {
	env := map[string]string{}
	for _, line := range strings.Split(readPackagingFile(t, "weir.env"), "\n") {
		if m := regexp.MustCompile(`^#?(\w+)=(.*)`).FindStringSubmatch(line); m != nil {
			env[m[1]] = m[2]
		}
	}
	unit := readPackagingFile(t, "weir.service")
	line := regexp.MustCompile(`(?m)^ExecStart=/usr/bin/weir start (.*)`).FindStringSubmatch(unit)[1]
	args := strings.Fields(os.Expand(line, func(name string) string { defer delete(env, name); return env[name] }))

	var cfg startConfig
	cmd := new(cobra.Command)
	cfg.addFlags(cmd)
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	err := setFlagsFromEnv(cmd.Flags(), func(name string) (string, bool) { value, ok := env[name]; delete(env, name); return value, ok })
	if err != nil || len(env) > 0 {
		t.Errorf("%v; these settings reach no flag: %v", err, env)
	}
	if err := cfg.validate(); err != nil {
		t.Error(err)
	}
	if len(cfg.Roles) != 2 || len(cfg.Node.Tags) != 2 || len(cfg.Node.Join) != 3 || len(cfg.Set) != 2 || cfg.Node.Socket != serviceSocket {
		t.Errorf("the lists are not split, or the socket is not where the commands look: %+v", cfg)
	}
	if want := fmt.Sprintf("\nRestartPreventExitStatus=%d %d\n", exitcode.Usage, exitcode.Config); !strings.Contains(unit, want) {
		t.Errorf("the unit lacks %q", want)
	}
	if !strings.Contains(unit, "\nEnvironment=GOTRACEBACK=crash\n") {
		t.Error("a node that crashes exits 2, after which the unit does not restart it")
	}
}

func readPackagingFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "packaging", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
