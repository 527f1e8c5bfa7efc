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

// noVariable annotates a flag whose environment variable is not read.
const noVariable = "no variable"

// setFromEnv gives each flag that the command line left out the value of its environment
// variable. lookup is os.LookupEnv.
func setFromEnv(flags *pflag.FlagSet, lookup func(string) (string, bool)) error {
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "help" || f.Name == "version" || f.Annotations[noVariable] != nil {
			return
		}
		if v, ok := lookup(envName(f)); ok && v == "" {
			errs = append(errs, fmt.Errorf("%s is empty: give it a value, or unset it", envName(f)))
		} else if ok {
			if err := flags.Set(f.Name, v); err != nil {
				errs = append(errs, flagError(envName(f)+"=%[2]s", err))
			}
		}
	})
	return errors.Join(errs...)
}

// refuseEmpty refuses an empty flag or argument: it usually is a variable that is not set. Taken as none, it would make `drain` drain
// any node, and `dead drop --all` drop all letters.
func refuseEmpty(flags *pflag.FlagSet, args []string) error {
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

// flagError says in a plain sentence which value a flag cannot have; format writes the flag's
// name and the value. Other errors stay as they are.
func flagError(format string, err error) error {
	bad, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return err
	}
	want := bad.Unwrap()
	switch bad.GetFlag().Value.Type() {
	case "int", "uint64":
		want = errors.New("want a number")
	case "duration":
		want = errors.New("want a time, as 1s or 500ms; the largest unit is h")
	case "bool":
		want = errors.New("want true or false")
	}
	return fmt.Errorf(format+": %w", bad.GetFlag().Name, bad.GetValue(), want)
}

// withoutFlags is env without the variables that setFromEnv reads: the flags of a parent are not meant for its children.
func withoutFlags(env []string, flags *pflag.FlagSet) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		found := false
		flags.VisitAll(func(f *pflag.Flag) { found = found || envName(f) == name })
		return found
	})
}

// envName is the environment variable of a flag.
func envName(f *pflag.Flag) string {
	return "WEIR_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
}

// settings is the value of --set: NAME=VALUE, any number of times.
type settings map[string]string

func (s settings) String() string { return "" }
func (s settings) Type() string   { return "NAME=VALUE" }

func (s settings) Set(text string) error {
	name, value, ok := strings.Cut(text, "=")
	if !ok || name == "" {
		return errors.New("want NAME=VALUE")
	}
	s[name] = value
	return nil
}

// logLevel is the value of --log-level.
type logLevel struct{ *slog.Level }

func (l logLevel) String() string { return strings.ToLower(l.Level.String()) }
func (l logLevel) Type() string   { return "LEVEL" }

func (l logLevel) Set(text string) error {
	if l.UnmarshalText([]byte(text)) != nil {
		return errors.New("choose debug, info, warn or error")
	}
	return nil
}

// formatFlag is the value of a flag that takes one of some formats.
type formatFlag struct {
	chosen  string
	formats []string
}

// addFormatFlag adds such a flag and returns its value. The first format is the default.
func addFormatFlag(cmd *cobra.Command, name, usage string, formats ...string) *string {
	f := &formatFlag{formats[0], formats}
	cmd.Flags().Var(f, name, usage)
	completeFlag(cmd, name, formats...)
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

// addLogLevel adds --log-level and --log-format to the flags of cmd.
func addLogLevel(cmd *cobra.Command, level *slog.Level) {
	cmd.Flags().Var(logLevel{level}, "log-level", "minimum `LEVEL` of the log on stderr: debug, info, warn or error")
	completeFlag(cmd, "log-level", "debug", "info", "warn", "error")
	// No verb reads the format: stderrFor has acted on it before the verb runs.
	addFormatFlag(cmd, "log-format", "`FORMAT` of stderr: text, or json for one object per line", "text", "json")
}

// addSet adds --set to flags and returns its value.
func addSet(flags *pflag.FlagSet) settings {
	set := settings{}
	flags.Var(set, "set", "give `NAME=VALUE` to ${NAME} in the file's paths and programs; may be repeated")
	return set
}

// addHTTP adds --http, and the flags that go with it.
func addHTTP(flags *pflag.FlagSet, tcp *api.TCP) {
	flags.StringVar(&tcp.Addr, "http", "", "serve the page, the API and metrics on `HOST:PORT`; changes there need a token")
	flags.StringVar(&tcp.Cert, "http-cert", "", "serve --http with TLS, and the certificate of the PEM `FILE`")
	flags.StringVar(&tcp.Key, "http-key", "", "the PEM `FILE` with the key of --http-cert")
	flags.BoolVar(&tcp.Insecure, "http-insecure", false, "allow --http beyond loopback without TLS: the network sees the tokens")
	flags.StringSliceVar(&tcp.Names, "http-name", nil, "also answer requests for the host `NAME`, as behind a proxy; may be repeated")
}

// httpArgs returns the flags of addHTTP for a child.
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

// takes accepts least to most arguments. what ends the sentence "VERB takes", and a %d in it stands for the number that was given.
func takes(least, most int, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return fmt.Errorf("%s takes %s", cmd.Name(), strings.Replace(what, "%d", strconv.Itoa(len(args)), 1))
		}
		return nil
	}
}

// atMostOne accepts an optional pipeline or role.
var atMostOne = takes(0, 1, "one pipeline, or a role of one as PIPELINE/ROLE, not %d")
