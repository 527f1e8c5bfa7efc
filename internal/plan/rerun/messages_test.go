package rerun

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// TestCodesGetTheirSubjects does for the codes what go vet does for formats.
func TestCodesGetTheirSubjects(t *testing.T) {
	paths, _ := filepath.Glob("*.go")
	positions, wordings := token.NewFileSet(), make(map[string]string)
	var calls []*ast.CallExpr
	for _, path := range paths {
		file, err := parser.ParseFile(positions, path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if spec, ok := node.(*ast.ValueSpec); ok && fmt.Sprint(spec.Type) == "Code" && len(spec.Values) == 1 {
				wordings[spec.Names[0].Name] = literalsOf(spec.Values[0])
			} else if call, ok := node.(*ast.CallExpr); ok {
				calls = append(calls, call)
			}
			return true
		})
	}
	checked := 0
	for _, call := range calls {
		var code string
		subjects := make([]any, len(call.Args))
		if method, ok := call.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "with" {
			code = fmt.Sprint(method.X)
		} else if fmt.Sprint(call.Fun) == "newFinding" {
			code, subjects = fmt.Sprint(call.Args[0]), subjects[1:]
		}
		if wording, isCode := wordings[code]; isCode {
			checked++
			text := fmt.Sprintf(wording, subjects...)
			if strings.Contains(text, "MISSING") || strings.Contains(text, "EXTRA") || strings.Contains(text, "BADINDEX") {
				t.Errorf("%s: %s gets %d subjects, which gives %s", positions.Position(call.Pos()), code, len(subjects), text)
			}
		}
	}
	if checked < len(wordings)/2 || checked == 0 {
		t.Errorf("checked only %d uses of %d codes", checked, len(wordings))
	}
}

func literalsOf(expr ast.Expr) (text string) {
	ast.Inspect(expr, func(node ast.Node) bool {
		if literal, ok := node.(*ast.BasicLit); ok {
			text += strings.Trim(literal.Value, `"`)
		}
		return true
	})
	return text
}
