package cli

import (
	"context"
	"errors"
	"io/fs"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/configkey"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// wrapRunE adapts f as the RunE of a subcommand, and attaches an exit code to every error that f returns. Any error that
// has no exit code must therefore come from cobra's parsing of the command line, and is reported as a usage error.
func wrapRunE(f func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return attachExitCode(f(cmd, args))
	}
}

// attachExitCode returns err as an *exitcode.Error whose code matches the kind of failure, or nil if err is nil. Where no
// message should be printed, as after Ctrl-C, the result carries only the code.
func attachExitCode(err error) error {
	var (
		exitErr     *exitcode.Error
		withCode    interface{ ExitCode() int } // from a tap, a sink or a program
		unreachable *api.UnreachableError
		configErr   *configkey.Error
		unsupported *configkey.NotYetError // the pipeline file uses a feature that is not implemented
		pathErr     *fs.PathError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &exitErr):
		return exitErr
	case errors.As(err, &withCode) && withCode.ExitCode() == exitcode.BrokenPipe:
		return exitcode.Wrap(exitcode.BrokenPipe, nil)
	case errors.As(err, &withCode) && withCode.ExitCode() > 0:
		return exitcode.Wrap(withCode.ExitCode(), err)
	// A broken pipe means that the reader of stdout has exited, as in `| head`, unless it was the connection to a node.
	case errors.Is(err, syscall.EPIPE) && !errors.As(err, &unreachable):
		return exitcode.Wrap(exitcode.BrokenPipe, nil)
	case errors.As(err, &pathErr) && pathErr.Op == "write": // Typically, stdout is redirected to a full disk.
		return exitcode.Wrap(exitcode.Disk, err)
	case errors.Is(err, syscall.EADDRINUSE): // Another process is listening on the port.
		return exitcode.Wrap(exitcode.Busy, err)
	case errors.Is(err, exitcode.ErrInterrupted), errors.Is(err, context.Canceled):
		return exitcode.Wrap(exitcode.Interrupted, nil)
	case errors.As(err, &unreachable):
		return exitcode.Wrap(exitcode.Unreachable, err)
	case errors.As(err, &configErr), errors.As(err, &unsupported):
		return exitcode.Wrap(exitcode.Config, err)
	case errors.Is(err, api.ErrAddress):
		return exitcode.Wrap(exitcode.Usage, err)
	}
	return exitcode.Wrap(exitcode.Failed, err)
}
