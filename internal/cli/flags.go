package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/node/api"
)

// noEnvAnnotation marks a flag that cannot be set through an environment variable. The annotation's value documents the
// reason.
const noEnvAnnotation = "no variable"

// setFlagsFromEnv sets each flag that is missing from the command line to the value of its environment variable, such
// as WEIR_LOG_LEVEL for --log-level. It runs before every subcommand. lookup is os.LookupEnv except in tests.
func setFlagsFromEnv(flags *pflag.FlagSet, lookup func(string) (string, bool)) error {
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "help" || f.Name == "version" || f.Annotations[noEnvAnnotation] != nil {
			return
		}
		if v, ok := lookup(flagEnvName(f)); ok && v == "" {
			errs = append(errs, fmt.Errorf("%s is empty: give it a value, or unset it", flagEnvName(f)))
		} else if ok {
			if err := flags.Set(f.Name, v); err != nil {
				errs = append(errs, explainFlagError(flagEnvName(f)+"=%[2]s", err)) // %[2]s becomes the invalid value.
			}
		}
	})
	return errors.Join(errs...)
}

// rejectEmptyValues rejects empty flags and arguments, which usually come from an unset shell variable. Treating them
// as absent would be dangerous: "drain" would drain an arbitrary node, and "dead drop --all" would drop everything.
func rejectEmptyValues(flags *pflag.FlagSet, args []string) error {
	var errs []error
	if i := slices.Index(args, ""); i >= 0 {
		errs = append(errs, fmt.Errorf("argument %d is empty: give it a value, or leave it out", i+1))
	}
	flags.Visit(func(f *pflag.Flag) {
		empty := f.Value.Type() == "string" && f.Value.String() == ""
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values := list.GetSlice()
			empty = len(values) == 0 || slices.Contains(values, "")
		}
		if empty {
			errs = append(errs, fmt.Errorf("--%s is empty: give it a value, or leave it out", f.Name))
		}
	})
	return errors.Join(errs...)
}

// explainFlagError rewrites pflag's error about an invalid value as a plain sentence. format is the Printf format for
// the start of that sentence, and its arguments are the flag's name and the value. Other errors are returned unchanged.
func explainFlagError(format string, err error) error {
	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return err
	}
	reason := invalid.Unwrap()
	switch invalid.GetFlag().Value.Type() {
	case "int", "uint64":
		reason = errors.New("expected a number")
	case "duration":
		reason = errors.New("expected a duration, such as 1s or 500ms; the largest unit is h")
	}
	return fmt.Errorf(format+": %w", invalid.GetFlag().Name, invalid.GetValue(), reason)
}

// shortenBoolUsage changes flags so that their usage shows "--json" instead of pflag's "--json[=true|false]", and returns them.
func shortenBoolUsage(flags *pflag.FlagSet) *pflag.FlagSet {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = struct{ pflag.Value }{f.Value} // hides the method IsBoolFlag
		}
	})
	return flags
}

// removeFlagEnvVars returns a copy of env without the variables that setFlagsFromEnv would read for flags. A parent's
// flags are not meant for its child processes.
func removeFlagEnvVars(env []string, flags *pflag.FlagSet) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		found := false
		flags.VisitAll(func(f *pflag.Flag) { found = found || flagEnvName(f) == name })
		return found
	})
}

// flagEnvName returns the name of the environment variable that sets f.
func flagEnvName(f *pflag.Flag) string {
	return "WEIR_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
}

// variablesFlag is the pflag.Value of --set NAME=VALUE, which may be repeated. It holds the values for the variables of
// a pipeline file, written ${NAME}, by name.
type variablesFlag map[string]string

func (v variablesFlag) String() string { return "" }
func (v variablesFlag) Type() string   { return "NAME=VALUE" }

func (v variablesFlag) Set(text string) error {
	name, value, ok := strings.Cut(text, "=")
	if !ok || name == "" {
		return errors.New("want NAME=VALUE")
	}
	v[name] = value
	return nil
}

// optionalCountFlag is the pflag.Value of a count for which 0 differs from no value, as in --max-dead.
type optionalCountFlag struct{ count **uint64 }

func (f optionalCountFlag) String() string { return "" }
func (f optionalCountFlag) Type() string   { return "NUMBER" }

func (f optionalCountFlag) Set(text string) error {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return errors.New("choose a whole number of 0 or more")
	}
	*f.count = &n
	return nil
}

// logLevelFlag is the pflag.Value of --log-level.
type logLevelFlag struct{ *slog.Level }

func (l logLevelFlag) Type() string { return "LEVEL" }

// String returns "" for a level that turns the log off, so that the help shows no default.
func (l logLevelFlag) String() string {
	if *l.Level > slog.LevelError {
		return ""
	}
	return strings.ToLower(l.Level.String())
}

func (l logLevelFlag) Set(text string) error {
	if l.UnmarshalText([]byte(text)) != nil {
		return errors.New("choose debug, info, warn or error")
	}
	return nil
}

// formatFlag is the pflag.Value of a flag that selects one of a fixed list of formats.
type formatFlag struct {
	chosen  string
	formats []string
}

// addFormatFlag adds a formatFlag to cmd and returns a pointer to its value. The first format is the default.
func addFormatFlag(cmd *cobra.Command, name, usage string, formats ...string) *string {
	f := &formatFlag{formats[0], formats}
	cmd.Flags().Var(f, name, usage)
	setFlagCompletions(cmd, name, formats...)
	return &f.chosen
}

func (f *formatFlag) String() string { return f.chosen }
func (f *formatFlag) Type() string   { return "FORMAT" }

func (f *formatFlag) Set(text string) error {
	switch {
	case slices.Contains(f.formats, text):
		f.chosen = text
		return nil
	case len(f.formats) == 2:
		return errors.New("choose " + strings.Join(f.formats, " or "))
	}
	return errors.New("choose " + strings.Join(f.formats, ", "))
}

// addLogFlags adds --log-level and --log-format to cmd.
func addLogFlags(cmd *cobra.Command, level *slog.Level) {
	cmd.Flags().Var(logLevelFlag{level}, "log-level", "minimum `LEVEL` of the log on stderr: debug, info, warn or error")
	setFlagCompletions(cmd, "log-level", "debug", "info", "warn", "error")
	// The flag is declared here only so that cobra accepts and documents it. Its value is read from the command line
	// earlier, when stderr is set up, so that errors in other flags already have the requested format.
	addFormatFlag(cmd, "log-format", "`FORMAT` of stderr: text, or json for one object per line", "text", "json")
}

// addSetFlag adds --set to flags and returns the map that it fills.
func addSetFlag(flags *pflag.FlagSet) variablesFlag {
	set := variablesFlag{}
	flags.Var(set, "set", "define `NAME=VALUE` for ${NAME} in the file's paths and programs; may be repeated")
	return set
}

// addHTTPFlags adds --http and the related flags, which configure a node's TCP listener.
func addHTTPFlags(flags *pflag.FlagSet, tcp *api.TCP) {
	flags.StringVar(&tcp.Addr, "http", "", "serve the page, the API and metrics on `HOST:PORT`; changes there need a token")
	flags.StringVar(&tcp.Cert, "http-cert", "", "serve --http with TLS, using the certificate in the PEM `FILE`")
	flags.StringVar(&tcp.Key, "http-key", "", "the PEM `FILE` with the key of --http-cert")
	flags.BoolVar(&tcp.Insecure, "http-insecure", false, "allow --http beyond loopback without TLS: tokens are sent unencrypted")
	flags.StringSliceVar(&tcp.Names, "http-name", nil, "also accept requests for the host `NAME`, for example behind a proxy; may be repeated")
}

// httpArgs converts tcp back into the flags of addHTTPFlags, for the command line of a child process.
func httpArgs(tcp api.TCP) (args []string) {
	for _, flag := range [][2]string{
		{"--http", tcp.Addr}, {"--http-cert", tcp.Cert}, {"--http-key", tcp.Key}, {"--http-name", strings.Join(tcp.Names, ",")},
	} {
		if flag[1] != "" {
			args = append(args, flag[:]...)
		}
	}
	if tcp.Insecure {
		args = append(args, "--http-insecure")
	}
	return args
}

// argsBetween returns a validator that accepts minArgs to maxArgs arguments. Its error reads "<subcommand> takes
// <expected>", where a %d in expected stands for the actual number of arguments.
func argsBetween(minArgs, maxArgs int, expected string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < minArgs || len(args) > maxArgs {
			return fmt.Errorf("%s takes %s", cmd.Name(), strings.Replace(expected, "%d", strconv.Itoa(len(args)), 1))
		}
		return nil
	}
}

// optionalTargetArg validates the arguments of subcommands that accept an optional pipeline or role.
var optionalTargetArg = argsBetween(0, 1, "one pipeline, or a role of one as PIPELINE/ROLE, not %d")
