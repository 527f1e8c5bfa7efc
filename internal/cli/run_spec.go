package cli

import (
	"fmt"
	"io"
	"io/fs"
	"os"

	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node/spec"
	"weir/topology"
)

// pipedBytesMax is how much is read of a pipeline file that is a pipe, in bytes. It is more than pipefile.Parse accepts.
const pipedBytesMax = 1 << 20

// loadOnce is loadSpec for a file that may be a pipe. A pipe is in no directory, so the paths in it are relative to the current one.
func loadOnce(path string, set map[string]string, w io.Writer) (*pipefile.File, error) {
	if !isStream(path) {
		return loadSpec(path, set, w)
	}
	const name = "(pipe)"
	f, err := parsePipe(path, name, set)
	if err != nil {
		return nil, tell(w, problemsOf(name, err))
	}
	runOnce(f, w)
	return f, tell(w, plan.CheckFile(f))
}

// runOnce takes the schedule from a file that a command runs to its end, and says so. That of a tap of jobs stays.
func runOnce(f *pipefile.File, w io.Writer) {
	if f.Pipeline.Schedule.Reads() {
		f.Pipeline.Schedule = topology.Schedule{}
		fmt.Fprintln(w, "weir: this runs once, now; weir start and weir apply keep the schedule")
	}
}

// parsePipe reads the pipeline file at path, and calls it name. It refuses a variable without a value.
func parsePipe(path, name string, set map[string]string) (*pipefile.File, error) {
	pipe, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer pipe.Close()
	text, err := io.ReadAll(io.LimitReader(pipe, pipedBytesMax))
	if err != nil {
		return nil, err
	}
	f, err := pipefile.Parse(name, text, set, plan.Resolve)
	if err != nil {
		return nil, err
	}
	own, _ := pipe.Stat()
	stdin, _ := os.Stdin.Stat() // without one, SameFile is false
	for role, r := range f.Roles {
		if kinds.TapTraits(r.Tap).Stdin && os.SameFile(own, stdin) {
			return nil, fmt.Errorf("role %s reads stdin, which has brought the pipeline file: give that as <(COMMAND), or write it to a file", role)
		}
	}
	return f, f.CheckVariables()
}

// isStream reports whether path names something that can be read only once, such as a pipe.
func isStream(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && (spec.OwnStream(path) || fi.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0)
}
