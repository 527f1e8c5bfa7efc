// Package sourcetest checks the source code of the whole repository: its imports, sizes, comments and messages.
package sourcetest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

// matchesPackage reports whether list includes pkg. The entry DIR/* matches all packages below DIR.
func matchesPackage(list []string, pkg string) bool {
	return slices.ContainsFunc(list, func(entry string) bool {
		dir, all := strings.CutSuffix(entry, "*")
		return entry == pkg || all && strings.HasPrefix(pkg, dir)
	})
}

// allowedImports returns the packages that pkg may import, and whether the rules mention pkg at all. Every package may
// import those under internal/base, and all others may also import leafPackages.
func allowedImports(table map[string][]string, pkg string) (allowed []string, known bool) {
	leaves := splitNames(leafPackages)
	if slices.Contains(leaves, pkg) {
		return append(leaves, "internal/base/*"), true
	}
	for entry, row := range table {
		if matchesPackage([]string{entry}, pkg) {
			allowed, known = append(allowed, row...), true
		}
	}
	if !strings.HasPrefix(pkg, "internal/base/") {
		allowed = append(allowed, leaves...)
	}
	return append(allowed, "internal/base/*"), known
}

const (
	// maxFileLines is the length above which a file must be split. Comment lines count neither here nor in a function.
	maxFileLines = 500
	// maxFunctionLines is about two screens. Tests are exempt, since a table of cases adds length but no complexity.
	maxFunctionLines = 100
)

// TestImportRules enforces importRules and moduleRules. Test files may import any package of this module: they exercise
// several packages together, and nothing imports them.
func TestImportRules(t *testing.T) {
	mayImport, mayUse := parseRuleTable(importRules), parseRuleTable(moduleRules)
	for _, f := range readModuleSources(t) {
		allowed, known := allowedImports(mayImport, f.pkg)
		if !known {
			t.Errorf("%s: package %s has no row in importRules", f.path, f.pkg)
			continue
		}
		for _, imp := range f.imports {
			if imported, ok := strings.CutPrefix(imp, "weir/"); ok {
				if imported != f.pkg && !f.isTest && !matchesPackage(allowed, imported) {
					t.Errorf("%s imports %s: %s may import only %q", f.path, imported, f.pkg, allowed)
				}
				continue
			}
			if imp == "testing" && !f.isTest && f.pkg != "sim/internal/virtualtime" && f.pkg != "internal/tier" {
				t.Errorf("%s imports testing outside a test", f.path)
			}
			if first, _, _ := strings.Cut(imp, "/"); !strings.Contains(first, ".") {
				continue // the standard library
			}
			if f.pkg == "topology" && !f.isTest {
				t.Errorf("%s imports %s: topology has the standard library only", f.path, imp)
			}
			users, ok := allowedImporters(mayUse, imp)
			switch {
			case !ok:
				t.Errorf("%s imports %s, which has no row in moduleRules", f.path, imp)
			case f.isTest:
			case !matchesPackage(users, f.pkg):
				t.Errorf("%s imports %s: only %q may", f.path, imp, users)
			}
		}
	}
}

func TestFileAndFunctionSizes(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	for _, f := range readModuleSources(t) {
		if f.lines > maxFileLines {
			t.Errorf("%s has %d lines without its comments: split it, since the limit is %d", f.path, f.lines, maxFileLines)
		}
		if f.isTest {
			continue
		}
		for name, lines := range f.funcLines {
			if lines > maxFunctionLines {
				t.Errorf("%s: function %s has %d lines: the limit is %d", f.path, name, lines, maxFunctionLines)
			}
			if name == "init" {
				t.Errorf("%s has an init", f.path)
			}
		}
	}
}

// TestImportRulesForbidKnownEdges tests the rules themselves, with imports that they must forbid and must allow.
func TestImportRulesForbidKnownEdges(t *testing.T) {
	rules := parseRuleTable(importRules)
	isBelow := func(pkg string, dirs ...string) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(pkg+"/", dir+"/") })
	}
	fronts := []string{"node/tap", "node/sink", "node/worker", "node/whole", "node/job", "node/spec"}
	for from, allowed := range rules {
		for _, to := range allowed {
			switch {
			case isBelow(from, "internal/connector", "internal/step", "internal/worker", "internal/whole") && strings.HasPrefix(to, "stream/"):
				t.Errorf("the table lets %s import %s, but a role needs only package stream", from, to)
			case isBelow(from, "internal", "node", "sim") && slices.Contains(fronts, to):
				t.Errorf("the table lets %s import %s, which only publishes names of internal", from, to)
			case isBelow(from, "stream", "sim") && !isBelow(from, "stream/mux") && to == "stream/mux":
				t.Errorf("the table lets %s import the transport, which only a node connects", from)
			}
		}
	}
	for from, to := range map[string]string{
		"topology": "stream", "stream": "stream/send", "stream/send": "stream/receive", "gossip": "consensus", "node/spec": "stream",
		"node/api": "node", "node": "sim", "internal/cli": "stream/receive", "internal/base/*": "stream",
	} {
		if matchesPackage(rules[from], to) {
			t.Errorf("the table lets %s import %s", from, to)
		}
	}
	for from, to := range map[string]string{"stream/send": "stream/wire", "node": "stream/mux", "node/tap": "stream", "sim": "node"} {
		if !matchesPackage(rules[from], to) {
			t.Errorf("the table does not let %s import %s", from, to)
		}
	}
}

// A sourceFile is the information about a Go file that the repository checks need.
type sourceFile struct {
	path, pkg string
	isTest    bool
	isMain    bool
	lines     int // without comments
	allLines  int
	imports   []string
	funcLines map[string]int // the length of the longest function with each name
}

var repoRoot = filepath.Join("..", "..")

// readModuleSources reads every Go file in the module.
func readModuleSources(t *testing.T) []sourceFile {
	t.Helper()
	root := repoRoot
	var all []sourceFile
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata"):
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		s, err := readSourceFile(path)
		s.path, s.pkg = rel, filepath.ToSlash(filepath.Dir(rel))
		all = append(all, s)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 10 {
		t.Fatalf("found only %d files: the rules would check nothing", len(all))
	}
	return all
}

func readSourceFile(path string) (sourceFile, error) {
	suite := slices.Contains([]string{"clitest", "storetest", "taptest", "workertest"}, filepath.Base(filepath.Dir(path))) // These packages hold test suites that several packages share.
	s := sourceFile{isTest: suite || strings.HasSuffix(path, "_test.go"), funcLines: make(map[string]int)}
	text, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}
	lines := slices.Collect(strings.Lines(string(text)))
	s.lines, s.allLines = countCodeLines(lines), len(lines)
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, path, text, parser.SkipObjectResolution)
	if err != nil {
		return s, err
	}
	s.isMain = file.Name.Name == "main"
	for _, imp := range file.Imports {
		name, err := strconv.Unquote(imp.Path.Value)
		if err != nil {
			return s, err
		}
		s.imports = append(s.imports, name)
	}
	for _, d := range file.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok {
			n := countCodeLines(lines[set.Position(fn.Pos()).Line-1 : set.Position(fn.End()).Line])
			s.funcLines[fn.Name.Name] = max(n, s.funcLines[fn.Name.Name]) // Methods may share a name.
		}
	}
	return s, nil
}

// countCodeLines counts the lines that are not only a comment.
func countCodeLines(lines []string) (n int) {
	for _, line := range lines {
		if !strings.HasPrefix(strings.TrimSpace(line), "//") {
			n++
		}
	}
	return n
}

// parseRuleTable parses lines of the form "name, name <- name, name".
func parseRuleTable(text string) map[string][]string {
	table := make(map[string][]string)
	for line := range strings.Lines(strings.TrimSpace(text)) {
		left, right, _ := strings.Cut(line, "<-")
		for _, name := range splitNames(left) {
			table[name] = splitNames(right)
		}
	}
	return table
}

func splitNames(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
}

// allowedImporters returns the packages that may import imp, according to the row of the module that contains it.
func allowedImporters(table map[string][]string, imp string) ([]string, bool) {
	for module, users := range table {
		if imp == module || strings.HasPrefix(imp, module+"/") {
			return users, true
		}
	}
	return nil, false
}

// TestOnlyPlanTraversesFileGraphs checks that only internal/plan derives meaning from the graph of a pipeline file.
// Other packages may traverse only pipelines that come from the Raft log.
func TestOnlyPlanTraversesFileGraphs(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	walk := regexp.MustCompile(`\.Pipeline(\(\))?\.(Index\(|Upstream\(|Graph\.(In|Out)\()|range .*\.Pipeline(\(\))?\.Graph\.Edges`)
	knowsFiles := func(imp string) bool {
		return imp == "weir/internal/pipefile" || imp == "weir/internal/plan" || imp == "weir/node/spec"
	}
	for _, f := range readModuleSources(t) {
		if f.isTest || areaOf(f.pkg) == "plan" || f.pkg != "internal/pipefile" && !slices.ContainsFunc(f.imports, knowsFiles) {
			continue
		}
		text, err := os.ReadFile(filepath.Join("..", "..", f.path))
		if err != nil {
			t.Fatal(err)
		}
		if found := walk.Find(text); found != nil {
			t.Errorf("%s has %s: ask internal/plan instead", f.path, found)
		}
	}
}
