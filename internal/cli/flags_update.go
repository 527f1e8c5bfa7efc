package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"weir/internal/base/glob"
	"weir/internal/plan/rerun"
)

// addUpdateFlags adds --resume, --update, and the flags that imply an update, to run, up or plan.
func addUpdateFlags(flags *pflag.FlagSet, request *rerun.Request) {
	const noEnv = "; no environment variable sets this flag"
	flags.BoolVar(&request.Resume, "resume", false, "only add the results of unread input, even after an edit"+noEnv)
	flags.BoolVar(&request.Update, "update", false, "start over if the output is outdated, even where a plain run would stop"+noEnv)
	flags.Func("redo-file", "like --update, and process the input files that match `PATTERN` again; may be repeated"+noEnv, func(pattern string) error {
		absolute, err := absolutePattern(pattern)
		request.Update, request.RedoFiles = true, append(request.RedoFiles, absolute)
		return err
	})
	flags.Func("redo-where", "like --update, and repeat the remembered calls for the inputs that match the jq `FILTER`"+noEnv, func(filter string) error {
		if strings.TrimSpace(filter) == "" || request.RedoWhere != "" {
			return errors.New("give one filter, such as '.id == 7 or .id == 9'")
		}
		request.Update, request.RedoWhere = true, filter
		return nil
	})
	addKeepResultsFlag(flags, request, "update, but keep the results that `ROLE` made before its edit")
	flags.Lookup("resume").Annotations = flags.Lookup("keep-results").Annotations
	for _, name := range []string{"update", "redo-file", "redo-where"} {
		flags.Lookup(name).Annotations = map[string][]string{noEnvAnnotation: {"WEIR_UPDATE belongs to weir test, and a redo must not repeat"}}
	}
}

func addKeepResultsFlag(flags *pflag.FlagSet, request *rerun.Request, usage string) {
	flags.Func("keep-results", usage+"; may be repeated; no environment variable sets this flag", func(roles string) error {
		request.KeepResults = append(request.KeepResults, strings.Split(roles, ",")...)
		return nil
	})
	flags.Lookup("keep-results").Annotations = map[string][]string{noEnvAnnotation: {"a variable would hide every later edit"}}
}

// absolutePattern resolves a pattern of files against the current directory. The address of an object stays as it is.
func absolutePattern(pattern string) (string, error) {
	dir, err := filepath.Abs(".")
	switch {
	case pattern == "":
		return "", errors.New("give the path of an input file, or a pattern")
	case strings.Contains(pattern, "://"):
		return pattern, nil
	case filepath.IsAbs(pattern):
		return filepath.Clean(pattern), nil
	}
	if _, statErr := os.Lstat(pattern); statErr == nil { // The name of a file may contain wildcard characters.
		pattern = glob.Quote(pattern)
	}
	return filepath.Join(glob.Quote(dir), pattern), err
}
