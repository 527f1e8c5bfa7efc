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

// These paths lie below a prefix such as /usr.
const (
	program = "bin/weir"
	docDir  = "share/doc/weir/"
	manDir  = "share/man/man1/"
	zshDir  = "share/zsh/site-functions/"
)

// documents are the files of the repository that go to docDir. The examples are those that need no Go. Their patterns are narrow, so
// that they leave out what a run of an example has written.
var documents = []string{
	"README.md", "CHANGELOG.md", "LICENSE", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "docs/*.json", "docs/*/*.png", "docs/*/*.svg",
	"examples/csv/weir.yaml", "examples/csv/orders.csv", "examples/csv/schema.sql",
	"examples/frame/weir.yaml", "examples/frame/*.mjs", "examples/frame/*.py", "examples/frame/*.sh",
	"examples/kubernetes/*.yaml",
	"examples/monitoring/*.yaml", "examples/monitoring/*.json",
	"examples/steps/weir.yaml", "examples/steps/access.log",
	"examples/stores/weir.yaml", "examples/wordcount/weir.yaml",
}

// tree is the content of files by their paths.
type tree map[string][]byte

func (t tree) names() []string { return slices.Sorted(maps.Keys(t)) }

// mode is the mode of a file. That of its source would depend on the umask of the checkout.
func (t tree) mode(name string) fs.FileMode {
	if strings.HasSuffix(name, program) || bytes.HasPrefix(t[name], []byte("#!")) {
		return 0o755
	}
	return 0o644
}

// add reads the files of dir that match a pattern, and puts prefix before their paths.
func (t tree) add(prefix, dir, pattern string) error {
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

// write writes the files below dir.
func (t tree) write(dir string) error {
	for name, content := range t {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, content, t.mode(name)); err != nil {
			return err
		}
	}
	return nil
}

// sharedFiles returns the documents, and the manual pages and completions that weir prints.
func sharedFiles(weir, work string) (t tree, err error) {
	t = tree{}
	for _, pattern := range documents {
		if err := t.add(docDir, root, pattern); err != nil {
			return nil, err
		}
	}
	for shell, name := range map[string]string{
		"bash": "share/bash-completion/completions/weir", "zsh": zshDir + "_weir", "fish": "share/fish/vendor_completions.d/weir.fish",
	} {
		if t[name], err = ask(weir, "completion", shell); err != nil {
			return nil, err
		}
	}
	pages := filepath.Join(work, "man")
	if _, err := ask(weir, "manual", pages); err != nil {
		return nil, err
	}
	return t, t.add(manDir, pages, "*.1")
}

// licenses returns the licenses of weir and of all that is compiled into it for a target.
func licenses(target string) ([]byte, error) {
	modules, err := goFor(target, "list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}", "./cmd/weir")
	if err != nil {
		return nil, err
	}
	t := tree{}
	for line := range strings.Lines(string(modules)) {
		module, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		if err := t.add(module+"/", dir, "L[Ii][Cc][Ee][Nn][CScs][Ee]*"); err != nil {
			return nil, err
		}
		_ = t.add(module+"/", dir, "NOTICE*") // few modules have one
	}
	if err := t.add("weir/", root, "node/page/static/lib/LICENSES.txt"); err != nil {
		return nil, err
	}
	text := []byte("weir is under the Apache License 2.0: see LICENSE beside this file. The program includes the following works,\n" +
		"and Go's standard library, whose license is that of golang.org/x/sys.\n")
	for _, name := range t.names() {
		text = fmt.Appendf(text, "\n==== %s\n\n%s", name, t[name])
	}
	return text, nil
}
