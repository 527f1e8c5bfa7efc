package cli

import (
	"context"
	"errors"
	"io/fs"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/configkey"
	"weir/internal/exitcode"
	"weir/node/api"
)

// verb makes a RunE of f whose errors carry an exit code. Errors without one are cobra's, about wrong flags.
func verb(f func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return withCode(f(cmd, args))
	}
}

// withCode gives err the exit code that its kind has.
func withCode(err error) error {
	var (
		tagged      *exitcode.Error
		coded       interface{ ExitCode() int } // of a tap, a sink or a program
		unreachable *api.UnreachableError
		badFile     *configkey.Error
		notYet      *configkey.NotYetError
		path        *fs.PathError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &tagged):
		return tagged
	case errors.As(err, &coded) && coded.ExitCode() == exitcode.BrokenPipe:
		return exitcode.Wrap(exitcode.BrokenPipe, nil)
	case errors.As(err, &coded) && coded.ExitCode() > 0:
		return exitcode.Wrap(coded.ExitCode(), err)
	case errors.Is(err, syscall.EPIPE) && !errors.As(err, &unreachable): // stdout's reader has gone, as after `| head`
		return exitcode.Wrap(exitcode.BrokenPipe, nil)
	case errors.As(err, &path) && path.Op == "write": // stdout is full
		return exitcode.Wrap(exitcode.Disk, err)
	case errors.Is(err, syscall.EADDRINUSE):
		return exitcode.Wrap(exitcode.Busy, err)
	case errors.Is(err, exitcode.ErrInterrupted), errors.Is(err, context.Canceled):
		return exitcode.Wrap(exitcode.Interrupted, nil)
	case errors.As(err, &unreachable):
		return exitcode.Wrap(exitcode.Unreachable, err)
	case errors.As(err, &badFile), errors.As(err, &notYet):
		return exitcode.Wrap(exitcode.Config, err)
	case errors.Is(err, api.ErrAddress):
		return exitcode.Wrap(exitcode.Usage, err)
	}
	return exitcode.Wrap(exitcode.Failed, err)
}
