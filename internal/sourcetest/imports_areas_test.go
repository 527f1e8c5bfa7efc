package sourcetest

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestAreaOrder checks that areas import each other only in the order of the picture in contributing/design.md, and that the
// picture has each area once.
func TestAreaOrder(t *testing.T) {
	order := readAreaOrder(t)
	existing := make(map[string]bool)
	for _, f := range readModuleSources(t) {
		area := areaOf(f.pkg)
		existing[area] = true
		position := slices.Index(order, area)
		if position < 0 {
			t.Fatalf("%s: the picture in contributing/design.md lacks the area %s", f.path, area)
		}
		for _, imp := range f.imports {
			pkg, isOurs := strings.CutPrefix(imp+"/", "weir/")
			if isOurs && !f.isTest && slices.Contains(order[:position], areaOf(pkg)) {
				t.Errorf("%s imports %s, but contributing/design.md has %s before %s", f.path, imp, areaOf(pkg), area)
			}
		}
	}
	for i, area := range order {
		if !existing[area] || slices.Index(order, area) != i {
			t.Errorf("the picture in contributing/design.md has the area %s twice, or it does not exist", area)
		}
	}
}

// readAreaOrder returns the areas in the picture of the layers, from the top left to the bottom right.
func readAreaOrder(t *testing.T) (order []string) {
	t.Helper()
	page, err := os.ReadFile("../../contributing/design.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, layer := range regexp.MustCompile(`(?m)^[a-z]+ +\| (.*)$`).FindAllStringSubmatch(string(page), -1) {
		order = append(order, strings.Fields(layer[1])...)
	}
	return order
}

// areaOf returns the area of the package in the given directory: its top-level folder, or its folder in internal.
func areaOf(dir string) string {
	area, _, _ := strings.Cut(strings.TrimPrefix(dir, "internal/"), "/")
	if area == "" || area == "." {
		return "weir"
	}
	return area
}

// TestRoleContractIsSmall keeps the contract of a role apart from the data path.
func TestRoleContractIsSmall(t *testing.T) {
	const maxLines = 2500
	lines := 0
	for _, f := range readModuleSources(t) {
		if !f.isTest && f.pkg == "stream" {
			lines += f.allLines
		}
	}
	if lines > maxLines {
		t.Errorf("package stream has %d lines, want at most %d", lines, maxLines)
	}
}

// TestImportablePackages limits what another module can import, and so come to depend on.
func TestImportablePackages(t *testing.T) {
	const limit = 24
	importable := make(map[string]bool)
	for _, f := range readModuleSources(t) {
		if !f.isTest && !f.isMain && !isInternal(f.pkg) {
			importable[f.pkg] = true
		}
	}
	if len(importable) > limit {
		t.Errorf("%d packages are importable, want at most %d: %q", len(importable), limit, slices.Sorted(maps.Keys(importable)))
	}
}
