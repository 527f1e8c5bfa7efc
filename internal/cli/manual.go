package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/node"
)

// newManual is the verb by which make dist gets the manual pages.
func newManual() *cobra.Command {
	cmd := &cobra.Command{
		Use:    "manual DIR",
		Short:  "Write the help of every command as a manual page into DIR",
		Hidden: true,
		Args:   takes(1, 1, "a directory, not %d arguments"),
	}
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if err := os.MkdirAll(args[0], 0o755); err != nil {
			return err
		}
		return writeManual(args[0], cmd.Root())
	})
	return cmd
}

// writeManual writes the pages of cmd and of the commands below it.
func writeManual(dir string, cmd *cobra.Command) error {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			if err := writeManual(dir, sub); err != nil {
				return err
			}
		}
	}
	return os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), []byte(manualPage(cmd)), 0o644)
}

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manualPage is the help of cmd in the macros of man(7). It is the same on every machine and day.
func manualPage(cmd *cobra.Command) string {
	b, name := new(strings.Builder), pageName(cmd)
	fmt.Fprintf(b, ".TH %s 1 \"\" \"weir %s\" \"weir manual\"\n.nh\n.ad l\n", roff(strings.ToUpper(name)), node.Version)
	fmt.Fprintf(b, ".SH NAME\n%s \\- %s\n.SH SYNOPSIS\n%s\n.SH DESCRIPTION\n", name, roff(cmd.Short), roff(cmd.UseLine()))
	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n") {
		if strings.Contains(paragraph, "  ") { // a table, a list or a command
			fmt.Fprintf(b, ".PP\n.nf\n%s\n.fi\n", roff(paragraph))
		} else {
			fmt.Fprintf(b, ".PP\n%s\n", roff(paragraph))
		}
	}
	if cmd.HasAvailableSubCommands() {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			fmt.Fprintf(b, ".TP\n.BR %s (1)\n%s\n", roff(pageName(sub)), roff(sub.Short))
		}
	}
	if cmd.HasAvailableFlags() {
		b.WriteString(".SH OPTIONS\n")
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { b.WriteString(manualFlag(f)) })
	if cmd.Example != "" {
		fmt.Fprintf(b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", roff(cmd.Example))
	}
	b.WriteString(".SH SEE ALSO\n")
	if cmd.HasParent() {
		fmt.Fprintf(b, ".BR %s (1),\n", roff(pageName(cmd.Parent())))
	}
	return b.String() + "/usr/share/doc/weir/README.md\n"
}

// manualFlag is the entry of a flag, made from its line in the help.
func manualFlag(f *pflag.Flag) string {
	if f.Hidden {
		return ""
	}
	flag, alone := *f, pflag.NewFlagSet("", pflag.ContinueOnError)
	if f.Name == "procs" || f.Name == "workers" {
		flag.DefValue = "one per CPU"
	}
	alone.AddFlag(&flag)
	spelling, usage, _ := strings.Cut(strings.TrimSpace(alone.FlagUsages()), "  ")
	return fmt.Sprintf(".TP\n\\fB%s\\fR\n%s\n", roff(spelling), roff(strings.TrimSpace(usage)))
}

// roff escapes text, so that the page shows the characters that a shell needs, and no line is taken for a request.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`, "\n.", "\n\\&.").Replace("\n" + text)
	var b strings.Builder
	for _, r := range text[1:] {
		if r > unicode.MaxASCII { // troff reads Latin-1
			fmt.Fprintf(&b, `\[u%04X]`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
