package systemtest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/cli"
	"weir/internal/plan"
	"weir/internal/specfile"
)

// repoRoot is the path of the repository's root, relative to this package.
var repoRoot = filepath.Join("..", "..")

// readDocPages returns the text of the README, the contributors' guide, the list of examples and every page under docs
// and contributing, keyed by its path from repoRoot.
func readDocPages(t *testing.T) map[string]string { return readDocPagesIn(t, repoRoot) }

// readDocPagesIn is readDocPages for the checkout at root.
func readDocPagesIn(t *testing.T, root string) map[string]string {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(root, "contributing", "*.md")) // The pattern is valid.
	err := filepath.WalkDir(filepath.Join(root, "docs"), func(path string, _ os.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"README.md", "CONTRIBUTING.md", "examples/README.md"} {
		paths = append(paths, filepath.Join(root, name))
	}
	texts := make(map[string]string)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name, _ := filepath.Rel(root, path)
		texts[name] = string(text)
	}
	return texts
}

var codeBlockPattern = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

// codeBlocks returns the fenced code blocks of page that have the given language.
func codeBlocks(page, language string) (blocks []string) {
	for _, m := range codeBlockPattern.FindAllStringSubmatch(page, -1) {
		if m[1] == language {
			blocks = append(blocks, m[2])
		}
	}
	return blocks
}

var promptPattern = regexp.MustCompile(`^\w*\$ (.*)`)

// TestDocsConsole checks that the weir commands after a $ prompt in console blocks have valid subcommands and flags.
func TestDocsConsole(t *testing.T) { checkConsoleBlocks(t, readDocPages(t)) }

func checkConsoleBlocks(t *testing.T, pages map[string]string) {
	commands := 0
	for name, page := range pages {
		for _, block := range codeBlocks(page, "console") {
			for line := range strings.Lines(block) {
				m := promptPattern.FindStringSubmatch(line)
				if m == nil {
					continue
				}
				_, args, ok := strings.Cut(m[1], "weir ")
				if !ok || strings.Contains(m[1], "go ") {
					continue
				}
				commands++
				if err := validateCommandLine(args); err != nil {
					t.Errorf("%s: %s: %v", name, strings.TrimSpace(line), err)
				}
			}
		}
	}
	if commands < 10 {
		t.Errorf("only %d commands were found", commands)
	}
}

// validateCommandLine checks that weir accepts the arguments in line, up to the first comment or shell operator.
func validateCommandLine(line string) error {
	words := strings.Fields(line)
	if i := slices.IndexFunc(words, func(w string) bool { return strings.ContainsAny(w[:1], "#|<>;&") }); i >= 0 {
		words = words[:i]
	}
	for i, word := range words {
		words[i] = strings.Trim(word, "')")
	}
	cmd, rest, err := cli.NewRootCommand(nil).Find(words)
	if err != nil {
		return err
	}
	if !cmd.HasParent() {
		return fmt.Errorf("weir has no verb %q", words)
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

// TestDocsYAML lints each pipeline file in the documentation, and each role key in the first column of the tables in
// docs/reference/pipeline.md.
func TestDocsYAML(t *testing.T) { lintDocPages(t, readDocPages(t)) }

func lintDocPages(t *testing.T, all map[string]string) {
	for name, page := range all {
		for _, block := range codeBlocks(page, "yaml") {
			lintText(t, name, block)
		}
	}
	_, roles, _ := strings.Cut(all[filepath.Join("docs", "reference", "pipeline.md")], "## Role settings")
	keys := regexp.MustCompile("(?m)^\\| `([a-z]+): (.*?)` \\|").FindAllStringSubmatch(roles, -1)
	if len(keys) < 35 {
		t.Errorf("only %d keys were found", len(keys))
	}
	for _, m := range keys {
		lintText(t, "docs/reference/pipeline.md", pipelineWithKey(m[1], strings.ReplaceAll(m[1]+": "+m[2], `\|`, "|")))
	}
}

// pipelineWithKey returns a pipeline file in which a role has the setting text, plus whatever else that key requires.
func pipelineWithKey(key, text string) string {
	tap := "tap: stdin"
	program := "sh: cat"
	switch key {
	case "interpreter", "args", "threads":
		program = "function: 'tasks.py:score', " + text
	case "exec", "sh", "function", "http", "merge":
		program = text
	case "wait", "timeout":
		program = "merge: text, " + text
	case "records", "origin", "shared":
		tap = "tap: {file: in.txt}, " + text
	case "copies":
		program += ", mode: whole, " + text
	case "takeover":
		tap = "tap: {file: in.txt}, shared: true, " + text
	default:
		program += ", " + text
	}
	graph, branches := "in -> work -> out", ""
	if strings.Contains(program, "merge") {
		graph, branches = "in -> a, b -> work -> out", "  a: {sh: cat}\n  b: {sh: cat}\n"
	}
	return fmt.Sprintf("pipeline: p\ngraph: %s\nroles:\n%s  in: {%s}\n  work: {%s}\n  out: {sink: discard}\n", graph, branches, tap, program)
}

func lintText(t *testing.T, name, text string) {
	t.Helper()
	f, err := specfile.Parse(name, []byte(text), nil)
	if err != nil {
		t.Errorf("%v\n%s", err, text)
		return
	}
	for _, p := range f.Lint() {
		if p.Severity == plan.SeverityError {
			t.Errorf("%s\n%s", p, text)
		}
	}
}

// TestDocsConnectors checks that all connector pages have the same sections, and that the table of taps and sinks in
// the pipeline reference links to each.
func TestDocsConnectors(t *testing.T) {
	all := readDocPages(t)
	want := []string{"## Example", "## Settings", "## Guarantees", "## Limits"}
	entries, err := os.ReadDir(filepath.Join(repoRoot, "docs", "reference", "connectors"))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		name := filepath.Join("docs", "reference", "connectors", entry.Name())
		if got := regexp.MustCompile(`(?m)^## .*`).FindAllString(all[name], -1); !slices.Equal(got, want) {
			t.Errorf("%s has the sections %q, want %q", name, got, want)
		}
		if !strings.Contains(all[filepath.Join("docs", "reference", "pipeline.md")], "(connectors/"+entry.Name()+")") {
			t.Errorf("docs/reference/pipeline.md does not link to %s", name)
		}
	}
}

// TestDocsReferenceOpensWithExample checks that each reference page of a pipeline's features starts with an example.
// TestDocsShell runs those examples.
func TestDocsReferenceOpensWithExample(t *testing.T) {
	exempt := []string{"docs/reference/glossary.md", "docs/reference/go-library.md"}
	for name, page := range readDocPages(t) {
		isFeature := slices.Contains([]string{"docs/reference", "docs/reference/connectors"}, filepath.Dir(name))
		if isFeature && !slices.Contains(exempt, name) && !opensWithExample(page) {
			t.Errorf("%s must open with an sh block and its output block, before any table or other section", name)
		}
	}
}

// TestDocsIndex checks that the index links to each page of the manual.
func TestDocsIndex(t *testing.T) {
	all := readDocPages(t)
	for name := range all {
		target, isManual := strings.CutPrefix(name, "docs/")
		if isManual && target != "README.md" && !strings.Contains(all["docs/README.md"], "("+target+")") {
			t.Errorf("docs/README.md does not link to %s", name)
		}
	}
}

// opensWithExample reports whether the first two code blocks of page are a script and its output, preceded only by an
// introduction.
func opensWithExample(page string) bool {
	blocks := codeBlockPattern.FindAllStringSubmatch(page, 2)
	if len(blocks) < 2 || blocks[0][1] != "sh" || blocks[1][1] != "output" || blocks[1][2] == "" {
		return false
	}
	above, _, _ := strings.Cut(page, blocks[1][0])
	above = strings.Replace(above, blocks[0][0], "", 1)
	above = strings.Replace(above, "\n## Example\n", "", 1)
	return !strings.Contains(above, "\n#") && !strings.Contains(above, "\n|")
}

func TestDocsOpeningMatching(t *testing.T) {
	const script, output = "```sh\n# a comment\necho a\n```\n", "```output\na\n```\n"
	for page, want := range map[string]bool{
		"# A\nText.\n" + script + output:              true,
		"# A\n## Example\n" + script + output:         true,
		"# A\n" + script:                              false,
		"# A\n" + script + "```output\n```\n":         false,
		"# A\n" + script + "## Keys\n" + output:       false,
		"# A\n## Keys\n" + script + output:            false,
		"# A\n| key |\n" + script + output:            false,
		"# A\n```yaml\na: b\n```\n" + script + output: false,
	} {
		if got := opensWithExample(page); got != want {
			t.Errorf("opensWithExample(%q) = %v, want %v", page, got, want)
		}
	}
}

// TestDocsLinks checks that the files and headings that the documentation links to exist.
func TestDocsLinks(t *testing.T) {
	for name, page := range readDocPages(t) {
		for _, m := range regexp.MustCompile(`\]\(([^)#:]*)(#[^)]*)?\)`).FindAllStringSubmatch(page, -1) {
			path := filepath.Join(filepath.Dir(name), m[1])
			if m[1] == "" {
				path = name
			}
			if _, err := os.Stat(filepath.Join(repoRoot, path)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			heading := strings.ReplaceAll(strings.TrimPrefix(m[2], "#"), "-", "[:,]?[ -]") // An anchor omits colons and commas.
			if heading == "" {
				continue
			}
			target, err := os.ReadFile(filepath.Join(repoRoot, path))
			if err != nil || !regexp.MustCompile(`(?im)^#+ `+heading).Match(target) {
				t.Errorf("%s: %s has no heading %s", name, path, m[2])
			}
		}
	}
}

// TestDocsPicture compares the cookbook's picture with the output of "weir graph".
func TestDocsPicture(t *testing.T) {
	f, err := specfile.Load(filepath.Join(repoRoot, "examples", "stores", "weir.yaml"), nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(repoRoot, "docs", "guides", "stores.svg"))
	if err != nil {
		t.Fatal(err)
	}
	if want := f.Pipeline.Graph.SVG(f.Pipeline.Name); string(got) != want {
		t.Errorf("draw it again: weir graph examples/stores/weir.yaml --format svg >docs/guides/stores.svg")
	}
}

// TestExamplesAreListed checks that examples/README.md has a row for each example.
func TestExamplesAreListed(t *testing.T) {
	page := readDocPages(t)[filepath.Join("examples", "README.md")]
	entries, err := os.ReadDir(filepath.Join(repoRoot, "examples"))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() && !strings.Contains(page, "\n| ["+entry.Name()+"]") {
			t.Errorf("examples/README.md has no row for %s", entry.Name())
		}
	}
}
