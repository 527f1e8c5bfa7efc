package main

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// TestImage writes an image with two stubs in place of the weir binaries, and reads it back with skopeo.
func TestImage(t *testing.T) {
	requirePrograms(t, "skopeo", "tar")
	linux := map[string]fileTree{"amd64": {binaryPath: []byte("for amd64")}, "arm64": {binaryPath: []byte("for arm64")}}
	file := writeImage(t, "1.2.3", linux)
	if !bytes.Equal(readFile(t, file), readFile(t, writeImage(t, "1.2.3", linux))) {
		t.Error("two images of the same files differ")
	}
	for arch, files := range linux {
		image := pullImage(t, file+":1.2.3", arch)
		got := readFile(t, filepath.Join(image.root, image.config.Entrypoint[0]))
		if !bytes.Equal(got, files[binaryPath]) {
			t.Errorf("the entrypoint for %s has %q, want %q", arch, got, files[binaryPath])
		}
		if image.config.User != "65532:65532" {
			t.Errorf("the user for %s is %q, want 65532:65532", arch, image.config.User)
		}
		if !x509.NewCertPool().AppendCertsFromPEM(readFile(t, filepath.Join(image.root, imageCACerts))) {
			t.Errorf("the image for %s has no CA certificate", arch)
		}
	}
}

// writeImage builds an image, and returns the path of its file.
func writeImage(t *testing.T, version string, linux map[string]fileTree) string {
	t.Helper()
	r := &release{version: version, modTime: time.Unix(1e9, 0).UTC(), workDir: t.TempDir()}
	content, err := r.buildImageLayout(linux)
	must(t, err)
	file := filepath.Join(r.workDir, "oci.tar")
	must(t, os.WriteFile(file, content, 0o644))
	return file
}

// pulledImage is an unpacked image.
type pulledImage struct {
	root   string
	config v1.Config
}

// pullImage unpacks the image for one architecture from a reference of the form FILE:TAG. skopeo selects the image and
// verifies its digests.
func pullImage(t *testing.T, reference, arch string) pulledImage {
	t.Helper()
	dir := t.TempDir()
	runProgram(t, "skopeo", "--override-os", "linux", "--override-arch", arch, "copy", "oci-archive:"+reference, "dir:"+dir)
	var manifest v1.Manifest
	must(t, json.Unmarshal(readFile(t, filepath.Join(dir, "manifest.json")), &manifest))
	var config v1.ConfigFile
	must(t, json.Unmarshal(readFile(t, filepath.Join(dir, manifest.Config.Digest.Hex)), &config))
	if config.Architecture != arch || len(config.RootFS.DiffIDs) != len(manifest.Layers) {
		t.Fatalf("the image for %s with %d layers has the configuration %+v", arch, len(manifest.Layers), config)
	}
	root := t.TempDir()
	must(t, os.Chmod(root, 0o755))
	for _, layer := range manifest.Layers {
		runProgram(t, "tar", "-xzpf", filepath.Join(dir, layer.Digest.Hex), "--numeric-owner", "-C", root)
	}
	return pulledImage{root, config.Config}
}

// requirePrograms skips the test if a program is missing, or fails it if the environment variable CI is set.
func requirePrograms(t *testing.T, programs ...string) {
	t.Helper()
	for _, program := range programs {
		_, err := exec.LookPath(program)
		switch {
		case err == nil:
		case os.Getenv("CI") != "":
			t.Fatalf("%s is not installed", program)
		default:
			t.Skipf("%s is not installed", program)
		}
	}
}

// runProgram runs a program, and returns its stdout.
func runProgram(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	out, err := commandOutput(exec.Command(program, args...))
	must(t, err)
	return out
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
