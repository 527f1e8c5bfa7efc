package main

import (
	"go/parser"
	"go/token"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/tier"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// supportedToolchain returns GOROOT. It skips the test on a Go release for which the edits are not written.
func supportedToolchain(t *testing.T) string {
	t.Helper()
	goroot, installed, err := queryToolchain()
	must(t, err)
	if version.Lang(installed) != supportedGo {
		t.Skipf("the edits are for %s, not %s", supportedGo, installed)
	}
	return goroot
}

func TestEditsFit(t *testing.T) {
	goMod, err := os.ReadFile("../../../go.mod")
	must(t, err)
	if !strings.Contains(string(goMod), "\ngo "+strings.TrimPrefix(supportedGo, "go")+".") {
		t.Fatalf("go.mod has left %s: update supportedGo and the edits", supportedGo)
	}
	files, err := editSources(os.DirFS(filepath.Join(supportedToolchain(t), "src")))
	must(t, err)
	for name, text := range files {
		_, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		must(t, err)
	}
}

func TestAnchorMustOccurOnce(t *testing.T) {
	const text = "\nfunc a() {\nx\n}\n\nfunc b() {\nx y\n}\n"
	for e, want := range map[edit]string{
		{"f.go", "b", "x", "($0)"}: "\nfunc a() {\nx\n}\n\nfunc b() {\n(x) y\n}\n",
		{"f.go", "", "x", ""}:      `f.go has "x" 2 times`,
		{"f.go", "a", "y", ""}:     `f.go has "y" 0 times`,
		{"f.go", "c", "x", ""}:     "f.go has no function c",
	} {
		got, err := e.apply(text)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%+v: got %q, want %q", e, got, want)
		}
	}
}

func TestUnfitGoGetsOneSentence(t *testing.T) {
	tier.In(t, tier.E2E)
	supportedToolchain(t)
	original := edits
	defer func() { edits = original }()
	for _, e := range []edit{
		{"context/context.go", "", "an anchor that has moved", ""},
		{"context/context.go", "Background", "return", "renamedHelper(); $0"},
	} {
		edits = append([]edit{e}, original...)
		err := build("./testdata/interleave", filepath.Join(t.TempDir(), "interleave"))
		if err == nil || !strings.Contains(err.Error(), "do not fit go1.") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%+v: got %v, want one line about the Go version", e, err)
		}
	}
}

// The small program is built with a toolchain whose path is in the module cache.
func TestSmallProgramReplays(t *testing.T) {
	tier.In(t, tier.E2E)
	cache := t.TempDir()
	toolchain, program := filepath.Join(cache, "toolchain"), filepath.Join(t.TempDir(), "interleave")
	must(t, os.Symlink(supportedToolchain(t), toolchain))
	t.Setenv("GOMODCACHE", cache)
	t.Setenv("GOROOT", toolchain)
	t.Setenv("GOPROXY", "off")
	must(t, build("./testdata/interleave", program))
	run := func(seeds ...string) []string {
		out, err := exec.Command(program, seeds...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return strings.Split(string(out), "\n")
	}
	forward := run("1", "2")
	t.Setenv("GOGC", "10")
	if backward := run("2", "1"); forward[0] != backward[1] || forward[1] != backward[0] {
		t.Errorf("seeds 1 and 2 gave %q, and seeds 2 and 1 gave %q", forward, backward)
	}
	for _, hash := range strings.Fields(forward[0]) {
		if strings.Contains(forward[1], hash) {
			t.Errorf("two seeds both gave %s", hash)
		}
	}
}
