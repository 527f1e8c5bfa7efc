package cli

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"

	"weir/internal/assemble"
	"weir/internal/connector/file"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/topology"
)

// maxPipedFileBytes bounds how much is read of a pipeline file that is a pipe. It exceeds what pipefile.Parse accepts,
// so an oversized file is rejected rather than truncated.
const maxPipedFileBytes = 1 << 20

// loadPipelineFromPath parses and checks the pipeline file at path for a single run, and prints its problems to w.
// variables gives the values of the variables that the file uses.
//
// The path may be a Unix pipe, as in "weir run <(COMMAND)". A pipe has no directory, so paths in the pipeline file are
// then relative to the working directory. loadForRun does the same work for an ordinary file.
func loadPipelineFromPath(path string, variables map[string]string, w io.Writer) (*pipefile.File, error) {
	if !isReadOnce(path) {
		return loadForRun(path, variables, w)
	}
	const name = "(pipe)"
	f, err := parseFromPipe(path, name, variables)
	if err != nil {
		return nil, reportProblems(w, problemsFromError(name, err))
	}
	dropSchedule(f, w)
	return f, reportProblems(w, plan.CheckFile(f))
}

// dropSchedule removes the cron schedule from a pipeline that is about to run just once, and prints a notice to w. That
// applies to a schedule which sets the times at which the taps read (Schedule.Reads). The other kind of schedule, which
// submits a job each time, is kept.
func dropSchedule(f *pipefile.File, w io.Writer) {
	if f.Pipeline.Schedule.Reads() {
		f.Pipeline.Schedule = topology.Schedule{}
		fmt.Fprintln(w, "weir: running once, now; to follow the schedule, use weir start or weir apply")
	}
}

// parseFromPipe parses the pipeline file that it reads from the pipe at path. name is the file's name in messages. It
// rejects a variable without a value, and a stdin tap if the file itself came from stdin.
func parseFromPipe(path, name string, variables map[string]string) (*pipefile.File, error) {
	pipe, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer pipe.Close()
	text, err := io.ReadAll(io.LimitReader(pipe, maxPipedFileBytes))
	if err != nil {
		return nil, err
	}
	f, err := pipefile.Parse(name, text, variables, plan.Resolve)
	if err != nil {
		return nil, err
	}
	pipeInfo, _ := pipe.Stat()
	stdinInfo, _ := os.Stdin.Stat() // On error, SameFile reports false.
	for role, r := range f.Roles {
		if kinds.TapTraits(r.Tap).Stdin && os.SameFile(pipeInfo, stdinInfo) {
			return nil, fmt.Errorf("role %s reads stdin, but the pipeline file was read from stdin: pass it as <(COMMAND), or write it to a file", role)
		}
	}
	return f, f.CheckVariables()
}

// isReadOnce reports whether path is something that can be read only once, such as a pipe.
func isReadOnce(path string) bool {
	fi, err := os.Stat(path)
	// A path such as /dev/stdin also counts, because it names each process's own stream, whatever kind of file that is.
	return err == nil && (file.IsPerProcessStream(path) || fi.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0)
}

// openProject builds the environment of the pipeline's project, if it is missing and a role needs it on this machine. Call it before
// signals are handled, so that Ctrl-C ends a build immediately.
func (r *pipelineRunner) openProject(ctx context.Context, f *pipefile.File) error {
	for role := range f.Roles {
		if runsHere := !r.onCluster || !f.IsShippable(role); runsHere && f.NeedsEnvironment(role) {
			_, err := assemble.OpenProject(ctx, f, assemble.ProjectOptions{
				OnBuild: func() { r.Notify("building the project's environment") },
				Warn:    func(warning string) { r.Notify("warning: " + warning) },
			})
			return err
		}
	}
	return nil
}
