package ssh

import (
	_ "embed"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"
)

// Subcommand is the name of the hidden weir subcommand that is started over SSH on each host that the user names with the
// flag --on. Normally its implementation must call Serve, which runs the host's node. With the argument "hash", it must
// print the result of ExecutableHash instead, so that install.sh can verify a copy of the binary.
const Subcommand = "on-node"

//go:embed install.sh
var installScript string

// executable is the binary of the running process. Each host of --on keeps copies of weir in a cache directory, and the
// binary is uploaded if it is not among them. Hosts therefore need no weir installation.
type executable struct {
	file *os.File
	size int64
	hash string

	goos, goarch string
}

// openExecutable opens and hashes the running binary. The hash names the cached copy and detects corruption. It need
// not be cryptographic, because only the user can write to the cache.
func openExecutable() (*executable, error) {
	file, err := os.Open("/proc/self/exe") // works even if an upgrade has replaced the file
	if err != nil {
		path, _ := os.Executable() // If this fails, so does Open.
		if file, err = os.Open(path); err != nil {
			return nil, fmt.Errorf("read this program: %w", err)
		}
	}
	return hashExecutable(file, file)
}

// hashExecutable reads the content of a binary of this platform, and closes its file on failure.
func hashExecutable(file *os.File, content io.Reader) (*executable, error) {
	sum := xxh3.New()
	n, err := io.Copy(sum, content)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("read this program: %w", err)
	}
	return &executable{file: file, size: n, hash: fmt.Sprintf("%x", sum.Sum128().Bytes()), goos: runtime.GOOS, goarch: runtime.GOARCH}, nil
}

// ExecutableHash returns the hash under which hosts cache the running binary.
func ExecutableHash() (string, error) {
	e, err := openExecutable()
	if err != nil {
		return "", err
	}
	return e.hash, e.file.Close()
}

// unamePatterns maps a GOARCH to the shell patterns of the `uname -m` values that can run its binaries. For any other
// architecture, the host simply tries to run the binary.
var unamePatterns = map[string]string{"amd64": "*x86_64 | *amd64", "arm64": "*aarch64 | *arm64", "arm": "*arm* | *aarch64"}

// renderInstallScript returns install.sh with its placeholders filled in for this binary. The script runs on the host,
// stores the uploaded binary if necessary, and starts it with the subcommand @VERB@. It prefixes its messages with
// @MARKER@, which sets them apart from other output of the host. None of the values is user input, so none is escaped.
func (e *executable) renderInstallScript() string {
	machine, known := unamePatterns[e.goarch]
	if !known {
		machine = "*"
	}
	return strings.NewReplacer(
		"@HASH@", e.hash, "@BYTES@", strconv.FormatInt(e.size, 10), "@VERB@", Subcommand, "@MARKER@", messagePrefix,
		"@SYSTEM@", strings.ToUpper(e.goos[:1])+e.goos[1:], "@MACHINE@", machine,
	).Replace(installScript)
}
