package environment

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// FindUV returns the directory of this machine's executable uv, which another machine of the same platform can run.
func FindUV() (dir string, _ error) {
	path, err := exec.LookPath("uv")
	if err != nil {
		return "", errors.New("the calling machine has none either")
	}
	if isScript(path) { // A version manager has put a shim there. uv tells its own path to the programs that it runs.
		ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, path, "run", "--no-project", "--offline", "printenv", "UV").Output()
		if err != nil {
			return "", fmt.Errorf("%s on the calling machine is only a script", path)
		}
		path = strings.TrimSpace(string(out))
	}
	executable, err := filepath.EvalSymlinks(path)
	if err != nil || filepath.Base(executable) != "uv" {
		return "", fmt.Errorf("%s on the calling machine leads to another program", path)
	}
	return filepath.Dir(executable), nil
}

func isScript(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	start, _ := io.ReadAll(io.LimitReader(f, 2)) // What cannot be read is reported when it is shipped.
	return string(start) == "#!"
}
