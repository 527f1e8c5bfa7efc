package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan/rerun"
)

// flagsExcludedByFromStart are the flags that cannot be combined with --from-start.
var flagsExcludedByFromStart = []string{"update", "resume", "redo-file", "redo-where", "keep-results", "replay-dead"}

// flagsToDrop returns the rerun.Request.FlagsToDrop of a command.
func flagsToDrop(flags *pflag.FlagSet) (given []string) {
	for _, name := range flagsExcludedByFromStart {
		if flags.Changed(name) && flags.Lookup(name).Value.String() != "false" {
			given = append(given, "--"+name)
		}
	}
	return given
}

// withAdviceOnFlags completes an error that has the reason NeedsFromStart. The roles and checks that return one do not know the
// flags. A rejection by rerun.Decide has the advice already, and not that reason.
func withAdviceOnFlags(err error, request rerun.Request) error {
	advice := request.AdviceOnFlags()
	if advice == "" || reasoncode.Of(err) != reasoncode.NeedsFromStart {
		return err
	}
	if coded, hasCode := errors.AsType[*exitcode.Error](err); hasCode { // Only the text inside the outermost one is printed.
		return exitcode.Errorf(coded.Code, "%w%s", coded.Err, advice)
	}
	return fmt.Errorf("%w%s", err, advice)
}
