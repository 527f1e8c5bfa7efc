package worker

import (
	"context"
	"strings"
	"time"

	"weir/internal/worker/command"
	"weir/internal/worker/workerconfig"
)

// printSearchPath prints a NUL before each directory, so that the output of a launcher cannot be taken for one.
const printSearchPath = `import sys; sys.stdout.write("".join("\0" + path for path in sys.path if path) + "\0")`

// PythonSearchPath returns the directories in which the interpreter of a function looks for modules. It returns nil if that does not
// run, which the function's first process would report.
func PythonSearchPath(ctx context.Context, cfg workerconfig.Config) []string {
	cmd, err := command.Interpreter(ctx, cfg, "-c", printSearchPath)
	if err != nil {
		return nil
	}
	cmd.WaitDelay = time.Second // A launcher may leave a process that keeps the pipe open.
	output, _ := cmd.Output()
	if parts := strings.Split(string(output), "\x00"); len(parts) > 2 {
		return parts[1 : len(parts)-1]
	}
	return nil
}
