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

// newManualCommand returns the hidden subcommand that "make dist" runs to generate man pages from the help texts.
func newManualCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:    "manual DIR",
		Short:  "Write the help of every command as a manual page into DIR",
		Hidden: true,
		Args:   argsBetween(1, 1, "a directory, not %d arguments"),
	}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if err := os.MkdirAll(args[0], 0o755); err != nil {
			return err
		}
		return writeManPages(args[0], cmd.Root())
	})
	return cmd
}

// writeManPages writes the man pages of cmd and of all its subcommands into dir.
func writeManPages(dir string, cmd *cobra.Command) error {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			if err := writeManPages(dir, sub); err != nil {
				return err
			}
		}
	}
	return os.WriteFile(filepath.Join(dir, manPageName(cmd)+".1"), []byte(formatManPage(cmd)), 0o644)
}

func manPageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// formatManPage returns the help of cmd in man(7) markup. The output depends on neither the machine nor the date.
func formatManPage(cmd *cobra.Command) string {
	b, name := new(strings.Builder), manPageName(cmd)
	fmt.Fprintf(b, ".TH %s 1 \"\" \"weir %s\" \"weir manual\"\n.nh\n.ad l\n", escapeRoff(strings.ToUpper(name)), node.Version)
	fmt.Fprintf(b, ".SH NAME\n%s \\- %s\n.SH SYNOPSIS\n%s\n.SH DESCRIPTION\n", name, escapeRoff(cmd.Short), escapeRoff(cmd.UseLine()))
	for paragraph := range strings.SplitSeq(cmp.Or(cmd.Long, cmd.Short+"."), "\n\n") {
		// Two spaces in a row indicate indentation or alignment, as in a table, a list or a command. Keep such text as it is.
		if strings.Contains(paragraph, "  ") {
			fmt.Fprintf(b, ".PP\n.nf\n%s\n.fi\n", escapeRoff(paragraph))
		} else {
			fmt.Fprintf(b, ".PP\n%s\n", escapeRoff(paragraph))
		}
	}
	if cmd.HasAvailableSubCommands() {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			fmt.Fprintf(b, ".TP\n.BR %s (1)\n%s\n", escapeRoff(manPageName(sub)), escapeRoff(sub.Short))
		}
	}
	if cmd.HasAvailableFlags() {
		b.WriteString(".SH OPTIONS\n")
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { b.WriteString(formatManFlag(f)) })
	if cmd.Example != "" {
		fmt.Fprintf(b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", escapeRoff(cmd.Example))
	}
	b.WriteString(".SH SEE ALSO\n")
	if cmd.HasParent() {
		fmt.Fprintf(b, ".BR %s (1),\n", escapeRoff(manPageName(cmd.Parent())))
	}
	return b.String() + "/usr/share/doc/weir/README.md\n"
}

// formatManFlag returns the man page entry for f, derived from its line in the help. It returns "" for a hidden flag.
func formatManFlag(f *pflag.Flag) string {
	if f.Hidden {
		return ""
	}
	// pflag can only format an entire set of flags, so put a copy of f into a set of its own.
	flag, flagSet := *f, pflag.NewFlagSet("", pflag.ContinueOnError)
	// These flags default to the number of CPUs. The page must not show the number of the machine that generates it.
	if f.Name == "procs" || f.Name == "workers" {
		flag.DefValue = "one per CPU"
	}
	flagSet.AddFlag(&flag)
	synopsis, usage, _ := strings.Cut(strings.TrimSpace(shortenBoolUsage(flagSet).FlagUsages()), "  ")
	return fmt.Sprintf(".TP\n\\fB%s\\fR\n%s\n", escapeRoff(synopsis), escapeRoff(strings.TrimSpace(usage)))
}

// escapeRoff escapes text so that the page shows the exact ASCII characters that a shell needs, and so that troff
// takes no line for a formatting request.
func escapeRoff(text string) string {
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
