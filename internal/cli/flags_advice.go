package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"weir/internal/failure/exitcode"
)

// flagsExcludedByFromStart are the flags that cannot be combined with --from-start.
var flagsExcludedByFromStart = []string{"update", "redo-file", "redo-where", "keep-results", "replay-dead"}

// withFlagsToDrop completes an error that advises --from-start, so that the advice works with the rest of the command. The
// roles and checks that give the advice do not know the flags.
func withFlagsToDrop(err error, flags *pflag.FlagSet) error {
	var given []string
	for _, name := range flagsExcludedByFromStart {
		if flags.Changed(name) && flags.Lookup(name).Value.String() != "false" {
			given = append(given, "--"+name)
		}
	}
	if err == nil || len(given) == 0 || flags.Changed("from-start") || !strings.Contains(err.Error(), "--from-start") {
		return err
	}
	advice := "give --from-start instead of " + strings.Join(given, " and ")
	if coded, hasCode := errors.AsType[*exitcode.Error](err); hasCode { // Only the text inside the outermost one is printed.
		return exitcode.Errorf(coded.Code, "%w (%s)", coded.Err, advice)
	}
	return fmt.Errorf("%w (%s)", err, advice)
}
