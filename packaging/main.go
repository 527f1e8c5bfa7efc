// Command packaging implements make dist. It writes to dist/ an archive and a Python wheel for each target, a Debian
// package for each Linux target, one OCI image for all Linux targets, and their checksums. Run it in its own directory,
// with targets such as linux/amd64 as arguments.
//
// The output is reproducible. It depends only on the sources, the Go release and SOURCE_DATE_EPOCH, and not on git,
// the directory, the clock or the umask. The command is a separate module, so that the libraries for Debian packages
// (nfpm), container images (go-containerregistry) and Kubernetes types do not become dependencies of weir.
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
	// repoRoot is the root of the repository, relative to this directory.
	repoRoot = ".."
	// defaultSourceDateEpoch is the timestamp of all files if SOURCE_DATE_EPOCH is unset: 2026-01-01, in Unix seconds.
	defaultSourceDateEpoch = "1767225600"
)

var allTargets = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

// release holds what is common to all targets.
type release struct {
	version     string
	modTime     time.Time // the timestamp of every file
	commonFiles fileTree  // the files that are identical on every target; a fileTree maps paths to contents
	workDir     string    // a temporary directory
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "make dist:", err)
		os.Exit(1)
	}
}

func run(targets []string) error {
	if len(targets) == 0 {
		targets = allTargets
	}
	for _, target := range targets {
		if !slices.Contains(allTargets, target) {
			return fmt.Errorf("there is no target %s: choose from %s", target, strings.Join(allTargets, ", "))
		}
	}
	workDir, err := os.MkdirTemp("", "weir-dist")
	if err != nil {
		return err
	}
	defer os.RemoveAll(workDir)
	r, err := newRelease(workDir)
	if err != nil {
		return err
	}
	artifacts := fileTree{}
	linuxFiles := map[string]fileTree{}
	for _, target := range targets {
		files, err := r.packageTarget(target, artifacts)
		if err != nil {
			return fmt.Errorf("%s: %w", target, err)
		}
		arch, isLinux := strings.CutPrefix(target, "linux/")
		if isLinux {
			linuxFiles[arch] = files
		}
	}
	if len(linuxFiles) > 0 {
		artifacts[fmt.Sprintf("weir_%s_oci.tar", r.version)], err = r.buildImageLayout(linuxFiles)
		if err != nil {
			return fmt.Errorf("write the image: %w", err)
		}
	}
	var sums []byte
	for _, name := range artifacts.sortedPaths() {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(artifacts[name]), name)
	}
	artifacts["SHA256SUMS"] = sums
	dist := filepath.Join(repoRoot, "dist")
	if err := os.RemoveAll(dist); err != nil {
		return err
	}
	fmt.Printf("%s", sums)
	return artifacts.writeToDir(dist)
}

// newRelease builds weir for this machine, and runs it to obtain its version, manual pages and shell completions.
func newRelease(workDir string) (*release, error) {
	epoch, err := strconv.ParseUint(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), defaultSourceDateEpoch), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("SOURCE_DATE_EPOCH is no number of seconds: %w", err)
	}
	r := &release{modTime: time.Unix(int64(epoch), 0).UTC(), workDir: workDir}
	weirPath, err := r.buildBinary(runtime.GOOS + "/" + runtime.GOARCH)
	if err != nil {
		return nil, err
	}
	text, err := runWeir(weirPath, "version", "--json")
	if err != nil {
		return nil, err
	}
	var v struct{ Version string }
	if err := json.Unmarshal(text, &v); err != nil {
		return nil, fmt.Errorf("read the version: %w", err)
	}
	r.version = v.Version
	r.commonFiles, err = platformIndependentFiles(weirPath, workDir)
	return r, err
}

// packageTarget builds weir for target, and adds its archive, its wheel and, on Linux, its Debian package to artifacts.
// It returns the files of the archive.
func (r *release) packageTarget(target string, artifacts fileTree) (fileTree, error) {
	weirPath, err := r.buildBinary(target)
	if err != nil {
		return nil, err
	}
	files := maps.Clone(r.commonFiles)
	// binaryPath and docDir are locations within the archive.
	if files[binaryPath], err = os.ReadFile(weirPath); err != nil {
		return nil, err
	}
	if files[docDir+"copyright"], err = collectLicenses(target); err != nil {
		return nil, err
	}
	system, arch, _ := strings.Cut(target, "/")
	if system == "linux" {
		if artifacts[fmt.Sprintf("weir_%s_%s.deb", r.version, arch)], err = r.buildDeb(arch, files); err != nil {
			return nil, err
		}
	}
	wheelName, wheel, err := r.buildWheel(target, files)
	if err != nil {
		return nil, err
	}
	artifacts[wheelName] = wheel
	name := fmt.Sprintf("weir_%s_%s_%s", r.version, system, arch)
	artifacts[name+".tar.gz"], err = r.buildArchive(name, files)
	return files, err
}

// buildBinary compiles a statically linked weir for target, and returns its path.
func (r *release) buildBinary(target string) (string, error) {
	path := filepath.Join(r.workDir, target, "weir")
	_, err := runGo(target, "build", "-trimpath", "-ldflags=-s -w", "-o", path, "./cmd/weir")
	return path, err
}

// runGo runs the go command for target in the repository. It pins every setting that could change the binary.
func runGo(target string, args ...string) ([]byte, error) {
	system, arch, _ := strings.Cut(target, "/")
	cmd := exec.Command("go", args...)
	cmd.Dir = repoRoot
	cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0", "GOFLAGS=-buildvcs=false", "GOWORK=off",
		"GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off")
	return commandOutput(cmd)
}

// runWeir runs weir with an empty environment, because environment variables can set its flags.
func runWeir(weirPath string, args ...string) ([]byte, error) {
	cmd := exec.Command(weirPath, args...)
	cmd.Env = []string{}
	return commandOutput(cmd)
}

func commandOutput(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return out, nil
}
