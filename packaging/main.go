// Command packaging is make dist. It writes an archive for each target, a Debian package for each Linux target, one OCI image for
// all Linux targets, and their checksums to dist/. Run it in its own directory, with targets such as linux/amd64 as arguments.
//
// The bytes depend only on the sources, the Go release and SOURCE_DATE_EPOCH: not on git, the directory, the clock or the umask.
// It is a module of its own, so that nfpm, go-containerregistry and the types of Kubernetes are no dependencies of weir.
package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// root is the repository.
	root = ".."
	// epochDefault is the time of all files without SOURCE_DATE_EPOCH: 2026-01-01, in seconds.
	epochDefault = "1767225600"
)

var targetsAll = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

// release is what all targets share.
type release struct {
	version string
	time    time.Time
	shared  tree   // all that is the same on every target
	work    string // a temporary directory
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "make dist:", err)
		os.Exit(1)
	}
}

func run(targets []string) error {
	if len(targets) == 0 {
		targets = targetsAll
	}
	for _, target := range targets {
		if !slices.Contains(targetsAll, target) {
			return fmt.Errorf("there is no target %s: choose from %s", target, strings.Join(targetsAll, ", "))
		}
	}
	work, err := os.MkdirTemp("", "weir-dist")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r, err := newRelease(work)
	if err != nil {
		return err
	}
	made := tree{}
	linux := map[string]tree{}
	for _, target := range targets {
		files, err := r.pack(target, made)
		if err != nil {
			return fmt.Errorf("%s: %w", target, err)
		}
		arch, isLinux := strings.CutPrefix(target, "linux/")
		if isLinux {
			linux[arch] = files
		}
	}
	if len(linux) > 0 {
		made[fmt.Sprintf("weir_%s_oci.tar", r.version)], err = r.image(linux)
		if err != nil {
			return fmt.Errorf("write the image: %w", err)
		}
	}
	var sums []byte
	for _, name := range made.names() {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(made[name]), name)
	}
	made["SHA256SUMS"] = sums
	dist := filepath.Join(root, "dist")
	if err := os.RemoveAll(dist); err != nil {
		return err
	}
	fmt.Printf("%s", sums)
	return made.write(dist)
}

// newRelease builds weir for this machine, and asks it for its version, manual pages and completions.
func newRelease(work string) (*release, error) {
	epoch, err := strconv.ParseUint(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), epochDefault), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("SOURCE_DATE_EPOCH is no number of seconds: %w", err)
	}
	r := &release{time: time.Unix(int64(epoch), 0).UTC(), work: work}
	weir, err := r.build(runtime.GOOS + "/" + runtime.GOARCH)
	if err != nil {
		return nil, err
	}
	text, err := ask(weir, "version", "--json")
	if err != nil {
		return nil, err
	}
	var v struct{ Version string }
	if err := json.Unmarshal(text, &v); err != nil {
		return nil, fmt.Errorf("read the version: %w", err)
	}
	r.version = v.Version
	r.shared, err = sharedFiles(weir, work)
	return r, err
}

// pack adds the archive and the package of a target to made, and returns the files of the archive.
func (r *release) pack(target string, made tree) (tree, error) {
	weir, err := r.build(target)
	if err != nil {
		return nil, err
	}
	files := maps.Clone(r.shared)
	if files[program], err = os.ReadFile(weir); err != nil {
		return nil, err
	}
	if files[docDir+"copyright"], err = licenses(target); err != nil {
		return nil, err
	}
	system, arch, _ := strings.Cut(target, "/")
	if system == "linux" {
		if made[fmt.Sprintf("weir_%s_%s.deb", r.version, arch)], err = r.deb(arch, files); err != nil {
			return nil, err
		}
	}
	name := fmt.Sprintf("weir_%s_%s_%s", r.version, system, arch)
	made[name+".tar.gz"], err = r.archive(name, files)
	return files, err
}

// build compiles a static weir, and returns its path.
func (r *release) build(target string) (string, error) {
	path := filepath.Join(r.work, target, "weir")
	_, err := goFor(target, "build", "-trimpath", "-ldflags=-s -w", "-o", path, "./cmd/weir")
	return path, err
}

// goFor runs go in the repository, with every setting fixed that changes the program.
func goFor(target string, args ...string) ([]byte, error) {
	system, arch, _ := strings.Cut(target, "/")
	cmd := exec.Command("go", args...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0", "GOFLAGS=-buildvcs=false", "GOWORK=off",
		"GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off")
	return output(cmd)
}

// ask runs weir without an environment, in which it would find flags.
func ask(weir string, args ...string) ([]byte, error) {
	cmd := exec.Command(weir, args...)
	cmd.Env = []string{}
	return output(cmd)
}

func output(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return out, nil
}
