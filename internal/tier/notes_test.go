package tier_test

// These tests check the DESIGN.md files. They only read the repository, so they live in a package that links quickly.

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"weir/internal/tier"
)

var (
	repository = os.DirFS("../..")

	notePath   = regexp.MustCompile(`(^|/)DESIGN\.md$`)
	sourcePath = regexp.MustCompile(`\.go$`)

	fencedBlock = regexp.MustCompile("(?s)```.*?```")
	codeSpan    = regexp.MustCompile("`([^`]+)`")
	localLink   = regexp.MustCompile(`\]\(([^):#]*)#?([^):]*)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\w -]`)

	fileOrPackage = regexp.MustCompile(`^([\w./-]+\.(go|md)|[a-z0-9.]+(/[a-z0-9_.-]+)+/?)$`)
	dottedName    = regexp.MustCompile(`[A-Za-z]\w*(\.\w+)*`)
)

// TestNotesNameWhatExists checks that every link in a DESIGN.md, and every path or identifier in backticks, refers to
// something that exists. A path is relative to the file's directory or to the repository root. Other text in
// backticks, such as a command, is not checked.
func TestNotesNameWhatExists(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	known := namesInCode(t)
	for note, text := range readFiles(t, notePath) {
		text = fencedBlock.ReplaceAllString(text, "")
		for _, match := range codeSpan.FindAllStringSubmatch(text, -1) {
			span := match[1]
			if fileOrPackage.MatchString(span) {
				if !fileExists(path.Join(path.Dir(note), span)) && !fileExists(path.Clean(span)) {
					t.Errorf("%s names %s, which is no file or package", note, span)
				}
			} else if dottedName.FindString(span) == span && !known[span] {
				t.Errorf("%s names %s, which is not in the code", note, span)
			}
		}
		for _, match := range localLink.FindAllStringSubmatch(text, -1) {
			target := note
			if match[1] != "" {
				target = path.Join(path.Dir(note), match[1])
			}
			if !fileExists(target) {
				t.Errorf("%s links to %s, which does not exist", note, target)
			} else if anchor := match[2]; anchor != "" && !hasHeading(readFile(t, target), anchor) {
				t.Errorf("%s links to %s#%s, which is no heading", note, target, anchor)
			}
		}
	}
}

func fileExists(name string) bool {
	_, err := fs.Stat(repository, name)
	return err == nil
}

func hasHeading(page, anchor string) bool {
	for _, match := range heading.FindAllStringSubmatch(page, -1) {
		title := punctuation.ReplaceAllString(strings.ToLower(match[1]), "")
		if strings.ReplaceAll(title, " ", "-") == anchor {
			return true
		}
	}
	return false
}

// nameSet is the set of names that a DESIGN.md may use.
type nameSet map[string]bool

// namesInCode returns all declared identifiers, and the words in the string literals of non-test code, which include
// configuration keys and the names of stored files. Comments do not count, since they can be as stale as a DESIGN.md.
func namesInCode(t *testing.T) nameSet {
	known := make(nameSet)
	for name, text := range readFiles(t, sourcePath) {
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		pkg := file.Name.Name
		known[pkg] = true
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.FuncDecl:
				known.declare(pkg, receiverType(node), node.Name)
			case *ast.ValueSpec:
				known.declare(pkg, "", node.Names...)
			case *ast.TypeSpec:
				known.declare(pkg, "", node.Name)
				for member := range ast.Preorder(node.Type) {
					if field, ok := member.(*ast.Field); ok {
						known.declare(pkg, node.Name.Name, field.Names...)
					}
				}
			case *ast.BasicLit:
				if node.Kind == token.STRING && !strings.HasSuffix(name, "_test.go") {
					for _, word := range dottedName.FindAllString(node.Value, -1) {
						known[word] = true
					}
				}
			}
		}
	}
	return known
}

// declare adds identifiers, both with and without their qualifiers. owner is the type of a field or method, and is
// otherwise empty.
func (n nameSet) declare(pkg, owner string, idents ...*ast.Ident) {
	for _, ident := range idents {
		member := strings.TrimPrefix(owner+"."+ident.Name, ".")
		n[ident.Name] = true
		n[member] = true
		n[pkg+"."+member] = true
	}
}

// receiverType returns the name of a method's type, or "" for a function.
func receiverType(f *ast.FuncDecl) string {
	if f.Recv != nil {
		for node := range ast.Preorder(f.Recv.List[0].Type) {
			if ident, ok := node.(*ast.Ident); ok {
				return ident.Name
			}
		}
	}
	return ""
}

// readFiles returns the contents of the matching files, keyed by path. It skips test data and hidden directories.
func readFiles(t *testing.T, paths *regexp.Regexp) map[string]string {
	t.Helper()
	texts := make(map[string]string)
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case !d.IsDir() && paths.MatchString(name):
			texts[name] = readFile(t, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(texts) == 0 {
		t.Fatalf("no file matches %s, so nothing would be checked", paths)
	}
	return texts
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
