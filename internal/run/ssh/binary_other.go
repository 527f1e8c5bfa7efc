package ssh

// This file finds the binary for a host of another platform. The user puts it beside the running one, as weir-OS-ARCH.

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"weir/node"
)

// releaseMarker occurs in every binary of this release, because this constant is compiled into it. It lets weir check a
// binary that cannot run on this machine.
const releaseMarker = "\x00weir release " + node.Version + "\x00"

// maxBinaryBytes is several times the size of weir, which is read into memory for that check.
const maxBinaryBytes = 512 << 20

// These tables translate the two words of `uname -sm` to GOOS and GOARCH.
var (
	goSystems       = map[string]string{"Linux": "linux", "Darwin": "darwin"}
	goArchitectures = map[string]string{
		"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64", "armv6l": "arm", "armv7l": "arm", "armv8l": "arm",
		"i686": "386", "riscv64": "riscv64", "ppc64le": "ppc64le", "s390x": "s390x",
	}
)

// otherBinaries opens each binary of another platform once. It is safe for concurrent use.
type otherBinaries struct {
	mu     sync.Mutex
	byPath map[string]*executable
}

// find returns the binary for a host on which `uname -sm` has printed uname.
func (b *otherBinaries) find(uname string) (*executable, error) {
	problem := fmt.Sprintf("it has another system or architecture, %.80s, and", uname)
	system, machine, _ := strings.Cut(uname, " ")
	goos, goarch := goSystems[system], goArchitectures[machine]
	self, err := os.Executable()
	if goos == "" || goarch == "" || err != nil {
		return nil, fmt.Errorf("%s this program is built for %s/%s", problem, runtime.GOOS, runtime.GOARCH)
	}
	path := filepath.Join(filepath.Dir(self), "weir-"+goos+"-"+goarch)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byPath[path] == nil {
		e, err := openOtherBinary(path)
		if err != nil {
			return nil, fmt.Errorf("%s %w: in the source of weir %s, run CGO_ENABLED=0 GOOS=%s GOARCH=%s go build -o '%s' ./cmd/weir",
				problem, err, node.Version, goos, goarch, strings.ReplaceAll(path, "'", `'\''`))
		}
		if b.byPath == nil {
			b.byPath = make(map[string]*executable)
		}
		e.goos, e.goarch, b.byPath[path] = goos, goarch, e
	}
	return b.byPath[path], nil
}

func (b *otherBinaries) close() (err error) {
	for _, e := range b.byPath {
		err = errors.Join(err, e.file.Close())
	}
	return err
}

// openOtherBinary opens and hashes a binary, and verifies that it is of this release.
func openOtherBinary(path string) (*executable, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no %s beside this program", filepath.Base(path))
	} else if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(file, maxBinaryBytes))
	if err == nil && !bytes.Contains(content, []byte(releaseMarker)) {
		err = fmt.Errorf("%s is not of this release", path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return hashExecutable(file, bytes.NewReader(content))
}
