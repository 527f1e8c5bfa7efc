package main

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// pythonPackageDir holds the Python package and its pyproject.toml.
const pythonPackageDir = repoRoot + "/sdk/python"

// wheelPlatforms lists the platform tags of each target's wheel. The Linux binary is static, so it needs neither glibc nor
// musl. macOS 13 is the oldest that Go 1.27 supports.
var wheelPlatforms = map[string][]string{
	"linux/amd64":  {"manylinux_2_17_x86_64", "musllinux_1_1_x86_64"},
	"linux/arm64":  {"manylinux_2_17_aarch64", "musllinux_1_1_aarch64"},
	"darwin/amd64": {"macosx_13_0_x86_64"},
	"darwin/arm64": {"macosx_13_0_arm64"},
}

// pythonProject is the table [project] of pyproject.toml.
type pythonProject struct {
	Name, Version, Description, License string
	RequiresPython                      string `toml:"requires-python"`
	Classifiers                         []string
}

// buildWheel returns the file name and content of a Python wheel for target. It has the package weir_sdk, and the binary
// from archiveFiles as a script, which pip installs in the environment's bin directory.
func (r *release) buildWheel(target string, archiveFiles fileTree) (name string, content []byte, err error) {
	project, err := readPythonProject()
	if err != nil {
		return "", nil, err
	}
	module := strings.ReplaceAll(project.Name, "-", "_")
	tree := fileTree{}
	for _, pattern := range []string{"*.py", "py.typed"} {
		if err := tree.addMatching("", pythonPackageDir, module+"/"+pattern); err != nil {
			return "", nil, err
		}
	}
	stem := module + "-" + project.Version
	script, infoDir := stem+".data/scripts/weir", stem+".dist-info/"
	tree[script] = archiveFiles[binaryPath]
	for _, license := range []string{"LICENSE", "copyright"} {
		tree[infoDir+"licenses/"+license] = archiveFiles[docDir+license]
	}
	tree[infoDir+"METADATA"] = project.metadata()
	tree[infoDir+"WHEEL"] = []byte("Wheel-Version: 1.0\nGenerator: make dist\nRoot-Is-Purelib: false\n")
	for _, platform := range wheelPlatforms[target] {
		tree[infoDir+"WHEEL"] = fmt.Appendf(tree[infoDir+"WHEEL"], "Tag: py3-none-%s\n", platform)
	}
	var record []byte
	for _, path := range tree.sortedPaths() {
		digest := sha256.Sum256(tree[path])
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", path, base64.RawURLEncoding.EncodeToString(digest[:]), len(tree[path]))
	}
	tree[infoDir+"RECORD"] = fmt.Appendf(record, "%sRECORD,,\n", infoDir)

	content, err = r.buildZip(tree, script)
	return fmt.Sprintf("%s-py3-none-%s.whl", stem, strings.Join(wheelPlatforms[target], ".")), content, err
}

func readPythonProject() (pythonProject, error) {
	var file struct{ Project pythonProject }
	text, err := os.ReadFile(filepath.Join(pythonPackageDir, "pyproject.toml"))
	if err == nil {
		err = toml.Unmarshal(text, &file)
	}
	return file.Project, err
}

// metadata returns the wheel's file METADATA.
func (p pythonProject) metadata() []byte {
	text := fmt.Appendf(nil, "Metadata-Version: 2.4\nName: %s\nVersion: %s\nSummary: %s\nLicense-Expression: %s\nRequires-Python: %s\n",
		p.Name, p.Version, p.Description, p.License, p.RequiresPython)
	for _, classifier := range p.Classifiers {
		text = fmt.Appendf(text, "Classifier: %s\n", classifier)
	}
	return text
}

// buildZip returns a reproducible zip file with the files of tree, of which only the given one is executable.
func (r *release) buildZip(tree fileTree, executable string) ([]byte, error) {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, path := range tree.sortedPaths() {
		header := &zip.FileHeader{Name: path, Method: zip.Deflate, Modified: r.modTime}
		header.SetMode(0o644)
		if path == executable {
			header.SetMode(0o755)
		}
		file, err := w.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := file.Write(tree[path]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}
