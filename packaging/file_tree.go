package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// These paths are relative to an installation prefix such as /usr.
const (
	binaryPath = "bin/weir"
	docDir     = "share/doc/weir/"
	manDir     = "share/man/man1/"
	zshDir     = "share/zsh/site-functions/"
)

// docPatterns selects the repository's files that are installed in docDir. Only examples that need no Go toolchain are
// included. Their files are listed by name or by extension, so that output left by running an example is not installed.
var docPatterns = []string{
	"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "LICENSE", "examples/README.md",
	"examples/gosrc/README.md", "examples/gosrc/top.yaml",
	"docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "docs/*.json", "docs/*/*.png", "docs/*/*.svg", "contributing/*.md",
	"examples/csv/weir.yaml", "examples/csv/orders.csv", "examples/csv/schema.sql",
	"examples/frame/weir.yaml", "examples/frame/*.mjs", "examples/frame/*.py", "examples/frame/*.sh",
	"examples/kubernetes/*.yaml",
	"examples/monitoring/*.yaml", "examples/monitoring/*.json",
	"examples/steps/weir.yaml", "examples/steps/access.log",
	"examples/stores/weir.yaml", "examples/wordcount/weir.yaml",
}

// fileTree is an in-memory set of files, which maps each path to its content. The release's archives, packages and
// images are all assembled from fileTrees.
type fileTree map[string][]byte

func (t fileTree) sortedPaths() []string { return slices.Sorted(maps.Keys(t)) }

// fileMode derives a file's mode from its name and content. The mode of the source file is not used, because it
// depends on the umask of the checkout.
func (t fileTree) fileMode(name string) fs.FileMode {
	if strings.HasSuffix(name, binaryPath) || bytes.HasPrefix(t[name], []byte("#!")) {
		return 0o755
	}
	return 0o644
}

// addMatching adds the files in dir that match pattern, except hidden ones, with prefix prepended to their paths. It
// fails if nothing matches.
func (t fileTree) addMatching(prefix, dir, pattern string) error {
	names, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil || len(names) == 0 {
		return fmt.Errorf("no file in %s matches %s", dir, pattern)
	}
	for _, name := range names {
		if strings.HasPrefix(path.Base(name), ".") {
			continue
		}
		if t[prefix+name], err = os.ReadFile(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// writeToDir writes all files under dir.
func (t fileTree) writeToDir(dir string) error {
	for name, content := range t {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, content, t.fileMode(name)); err != nil {
			return err
		}
	}
	return nil
}

// platformIndependentFiles returns the files that are the same for every operating system and architecture: the
// documentation, and the manual pages and shell completions that the weir binary generates.
func platformIndependentFiles(weirBinary, workDir string) (t fileTree, err error) {
	t = fileTree{}
	for _, pattern := range docPatterns {
		if err := t.addMatching(docDir, repoRoot, pattern); err != nil {
			return nil, err
		}
	}
	for shell, name := range map[string]string{
		"bash": "share/bash-completion/completions/weir", "zsh": zshDir + "_weir", "fish": "share/fish/vendor_completions.d/weir.fish",
	} {
		if t[name], err = runWeir(weirBinary, "completion", shell); err != nil {
			return nil, err
		}
	}
	pages := filepath.Join(workDir, "man")
	if _, err := runWeir(weirBinary, "manual", pages); err != nil {
		return nil, err
	}
	return t, t.addMatching(manDir, pages, "*.1")
}

// collectLicenses returns one text with the licenses of everything that is compiled into weir for target, which has the
// form GOOS/GOARCH.
func collectLicenses(target string) ([]byte, error) {
	modules, err := runGo(target, "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}", "./cmd/weir")
	if err != nil {
		return nil, err
	}
	t := fileTree{}
	for line := range strings.Lines(string(modules)) {
		module, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		if err := t.addMatching(module+"/", dir, "L[Ii][Cc][Ee][Nn][CScs][Ee]*"); err != nil {
			return nil, err
		}
		_ = t.addMatching(module+"/", dir, "NOTICE*") // few modules have one
	}
	if err := t.addMatching("weir/", repoRoot, "internal/page/static/lib/LICENSES.txt"); err != nil {
		return nil, err
	}
	text := []byte("weir is under the Apache License 2.0: see LICENSE beside this file. The program includes the following works,\n" +
		"and Go's standard library, whose license is that of golang.org/x/sys. The source code of each work, including\n" +
		"those under the Mozilla Public License 2.0, is available with the command go mod download MODULE@VERSION.\n")
	for _, name := range t.sortedPaths() {
		text = fmt.Appendf(text, "\n==== %s\n\n%s", name, t[name])
	}
	return text, nil
}
