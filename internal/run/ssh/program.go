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

// Subcommand is the hidden verb that must call Serve. With the argument hash it must print Hash instead.
const Subcommand = "on-node"

//go:embed install.sh
var installScript string

// program is the file of this process.
type program struct {
	file  *os.File
	bytes int64
	hash  string
}

// openProgram opens and hashes the file. The hash names a copy and detects damage. It need not resist attacks: only the user can write
// to the cache.
func openProgram() (*program, error) {
	file, err := os.Open("/proc/self/exe") // also if an upgrade has replaced it
	if err != nil {
		path, _ := os.Executable() // Open fails then
		if file, err = os.Open(path); err != nil {
			return nil, fmt.Errorf("read this program: %w", err)
		}
	}
	sum := xxh3.New()
	n, err := io.Copy(sum, file)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("read this program: %w", err)
	}
	return &program{file: file, bytes: n, hash: fmt.Sprintf("%x", sum.Sum128().Bytes())}, nil
}

// ExecutableHash is the name of this program in the cache of a host.
func ExecutableHash() (string, error) {
	p, err := openProgram()
	if err != nil {
		return "", err
	}
	return p.hash, p.file.Close()
}

// machines has the patterns of uname -m that run the programs of an architecture. For others the attempt decides.
var machines = map[string]string{"amd64": "*x86_64 | *amd64", "arm64": "*aarch64 | *arm64", "arm": "*arm* | *aarch64"}

// script is install.sh for this program. No text of a user goes into it.
func (p *program) script() string {
	machine, known := machines[runtime.GOARCH]
	if !known {
		machine = "*"
	}
	return strings.NewReplacer(
		"@HASH@", p.hash, "@BYTES@", strconv.FormatInt(p.bytes, 10), "@VERB@", Subcommand, "@MARKER@", marker,
		"@SYSTEM@", strings.ToUpper(runtime.GOOS[:1])+runtime.GOOS[1:], "@MACHINE@", machine, "@TARGET@", runtime.GOOS+"/"+runtime.GOARCH,
	).Replace(installScript)
}
