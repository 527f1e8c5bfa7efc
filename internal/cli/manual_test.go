package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// TestManPagesCoverAllCommands checks that every command has a man page with all its flags, and that the pages do not
// depend on the number of CPUs.
func TestManPagesCoverAllCommands(t *testing.T) {
	dir := t.TempDir()
	if code := execute(nil, []string{"manual", dir}, io.Discard, t.Output()); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	for todo := []*cobra.Command{NewRootCommand(nil)}; len(todo) > 0; todo = todo[1:] {
		cmd := todo[0]
		todo = append(todo, cmd.Commands()...)
		page, err := os.ReadFile(filepath.Join(dir, manPageName(cmd)+".1"))
		if (err != nil) != cmd.Hidden {
			t.Errorf("%s: hidden: %v, its page: %v", cmd.CommandPath(), cmd.Hidden, err)
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !cmd.Hidden && !f.Hidden && !strings.Contains(string(page), escapeRoff("--"+f.Name)) {
				t.Errorf("the page of %s lacks --%s", cmd.CommandPath(), f.Name)
			}
		})
		if cmd.Name() == "pipe" && !strings.Contains(string(page), "(default one per CPU)") {
			t.Errorf("the page of pipe has this machine's number of CPUs:\n%s", page)
		}
	}
}

func TestEscapeRoff(t *testing.T) {
	if got, want := escapeRoff("./a -b '\\n'\n.c█"), "\\&./a \\-b \\(aq\\en\\(aq\n\\&.c\\[u2588]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
