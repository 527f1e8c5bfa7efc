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

// TestImage writes an image of two stand-ins for the program, and reads it with skopeo.
func TestImage(t *testing.T) {
	need(t, "skopeo", "tar")
	linux := map[string]tree{"amd64": {program: []byte("for amd64")}, "arm64": {program: []byte("for arm64")}}
	file := writeImage(t, "1.2.3", linux)
	if !bytes.Equal(readFile(t, file), readFile(t, writeImage(t, "1.2.3", linux))) {
		t.Error("two images of the same files differ")
	}
	for arch, files := range linux {
		image := pull(t, file+":1.2.3", arch)
		got := readFile(t, filepath.Join(image.root, image.config.Entrypoint[0]))
		if !bytes.Equal(got, files[program]) {
			t.Errorf("the entrypoint for %s has %q, want %q", arch, got, files[program])
		}
		if image.config.User != "65532:65532" {
			t.Errorf("the user for %s is %q, want 65532:65532", arch, image.config.User)
		}
		if !x509.NewCertPool().AppendCertsFromPEM(readFile(t, filepath.Join(image.root, imageRoots))) {
			t.Errorf("the image for %s has no CA certificate", arch)
		}
	}
}

// writeImage returns the path of a new image.
func writeImage(t *testing.T, version string, linux map[string]tree) string {
	t.Helper()
	r := &release{version: version, time: time.Unix(1e9, 0).UTC(), work: t.TempDir()}
	content, err := r.image(linux)
	check(t, err)
	file := filepath.Join(r.work, "oci.tar")
	check(t, os.WriteFile(file, content, 0o644))
	return file
}

// pulled is an unpacked image.
type pulled struct {
	root   string
	config v1.Config
}

// pull unpacks the image of an architecture from FILE:TAG. skopeo chooses it, and checks its digests.
func pull(t *testing.T, reference, arch string) pulled {
	t.Helper()
	dir := t.TempDir()
	execute(t, "skopeo", "--override-os", "linux", "--override-arch", arch, "copy", "oci-archive:"+reference, "dir:"+dir)
	var manifest v1.Manifest
	check(t, json.Unmarshal(readFile(t, filepath.Join(dir, "manifest.json")), &manifest))
	var config v1.ConfigFile
	check(t, json.Unmarshal(readFile(t, filepath.Join(dir, manifest.Config.Digest.Hex)), &config))
	if config.Architecture != arch || len(config.RootFS.DiffIDs) != len(manifest.Layers) {
		t.Fatalf("the image for %s with %d layers has the configuration %+v", arch, len(manifest.Layers), config)
	}
	root := t.TempDir()
	check(t, os.Chmod(root, 0o755))
	for _, layer := range manifest.Layers {
		execute(t, "tar", "-xzpf", filepath.Join(dir, layer.Digest.Hex), "--numeric-owner", "-C", root)
	}
	return pulled{root, config.Config}
}

// need skips a test for which a program is missing, or fails it where the variable CI is set.
func need(t *testing.T, programs ...string) {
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

// execute runs a program, and returns its stdout.
func execute(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	out, err := output(exec.Command(program, args...))
	check(t, err)
	return out
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	check(t, err)
	return content
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
