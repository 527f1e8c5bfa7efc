package cli

import (
	"context"
	"errors"
	"io/fs"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/exit"
	"weir/internal/base/keys"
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
		tagged      *exit.Error
		coded       interface{ ExitCode() int } // of a tap, a sink or a program
		unreachable *api.UnreachableError
		badFile     *keys.Error
		notYet      *keys.NotYetError
		path        *fs.PathError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &tagged):
		return tagged
	case errors.As(err, &coded) && coded.ExitCode() == exit.ReaderGone:
		return exit.With(exit.ReaderGone, nil)
	case errors.As(err, &coded) && coded.ExitCode() > 0:
		return exit.With(coded.ExitCode(), err)
	case errors.Is(err, syscall.EPIPE) && !errors.As(err, &unreachable): // stdout's reader has gone, as after `| head`
		return exit.With(exit.ReaderGone, nil)
	case errors.As(err, &path) && path.Op == "write": // stdout is full
		return exit.With(exit.Disk, err)
	case errors.Is(err, syscall.EADDRINUSE):
		return exit.With(exit.Busy, err)
	case errors.Is(err, exit.ErrInterrupted), errors.Is(err, context.Canceled):
		return exit.With(exit.Interrupted, nil)
	case errors.As(err, &unreachable):
		return exit.With(exit.Unreachable, err)
	case errors.As(err, &badFile), errors.As(err, &notYet):
		return exit.With(exit.Config, err)
	case errors.Is(err, api.ErrAddress):
		return exit.With(exit.Usage, err)
	}
	return exit.With(exit.Failed, err)
}
