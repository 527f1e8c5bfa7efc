package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

const mapScript = `import weir_sdk

def double(n):
    return 2 * n

if __name__ == "__main__":
    print(list(weir_sdk.map(double, [1, 2, 3])))
`

// TestWheel installs this machine's wheel with pip. The environment is not activated, and the PATH has neither weir nor Go.
func TestWheel(t *testing.T) {
	requirePrograms(t, "python3")
	dir, target := t.TempDir(), runtime.GOOS+"/"+runtime.GOARCH
	r, err := newRelease(t.TempDir())
	must(t, err)
	files := fileTree{binaryPath: readFile(t, filepath.Join(r.workDir, target, "weir"))}
	name, content, err := r.buildWheel(target, files)
	must(t, err)
	_, again, err := r.buildWheel(target, files)
	must(t, err)
	if !bytes.Equal(content, again) {
		t.Error("two wheels of the same files differ")
	}
	if prefix := "weir_sdk-" + r.version + "-"; !strings.HasPrefix(name, prefix) {
		t.Errorf("the wheel is named %s, want the prefix %s", name, prefix)
	}
	must(t, fileTree{name: content, "script.py": []byte(mapScript)}.writeToDir(dir))

	run := func(environment []string, command ...string) string {
		t.Helper()
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir, cmd.Env = dir, environment
		out, err := commandOutput(cmd)
		must(t, err)
		return string(out)
	}
	run(os.Environ(), "python3", "-m", "venv", "venv")
	run(os.Environ(), "venv/bin/pip", "install", "--no-index", "--no-compile", name)
	bare := []string{"HOME=" + dir, "PATH=" + filepath.Join(dir, "empty")}
	if got := run(bare, "venv/bin/weir", "version"); !strings.Contains(got, r.version) {
		t.Errorf("weir version prints %q, want %s", got, r.version)
	}
	if got, want := run(bare, "venv/bin/python", "script.py"), "[2, 4, 6]\n"; got != want {
		t.Errorf("map gives %q, want %q", got, want)
	}
}
