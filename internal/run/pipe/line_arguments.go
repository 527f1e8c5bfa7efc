package pipe

// With --arg, a command runs once for each line. That is a parallel step whose blocks have one line each, and in which a
// failed block is reported instead of stopping the run.

import (
	"bytes"
	"errors"
	"fmt"

	"weir/internal/assemble/cmdchain"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
)

// reportFailedLine logs and counts a line on which the command has failed.
func (r *parallelRun) reportFailedLine(seq uint64, failure *cmdchain.CommandError) {
	info, _ := r.lookUpInflight(seq)
	r.failedLines.Add(1)
	r.cfg.Log.Error("the command failed on a line", "line", info.firstLine,
		"text", fmt.Sprintf("%.1000s", bytes.TrimSuffix(info.body, []byte("\n"))), "err", failure)
}

// resultOfLines returns the result of a step with Config.LineArgument, whose blocks have ended with err.
func (r *parallelRun) resultOfLines(err error) error {
	switch failed := r.failedLines.Load(); {
	case errors.Is(err, text.ErrNoLines):
		return exitcode.Errorf(exitcode.Data, "--arg stopped after %d lines, since the rest of the input has a zero byte or a line above --record-max: "+
			"give one argument on each line, as find does without -print0", r.linesRead)
	case err == nil && failed > 0:
		return &cmdchain.CommandError{Code: 1, Reason: fmt.Sprintf("the command failed on %d of %d lines", failed, r.linesRead)}
	}
	return err
}
