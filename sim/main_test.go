package sim

import (
	"go/ast"
	goparser "go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"weir/internal/tier"
)

// TestMain runs all tests on one processor, as `weir sim` does. In virtual time the nodes mostly wait for each other,
// and a second processor only makes that slower. It also leaves the rest of the machine to other packages' tests.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400) // as in weir sim
	os.Exit(m.Run())
}

// Code that runs in virtual time must not keep channels, timers, contexts or goroutines in package variables, because
// concurrent runs would share them.
func TestNoChannelsOrTimersInGlobals(t *testing.T) {
	tier.Slow(t)
	forbidden := map[string]bool{
		"time.NewTimer": true, "time.NewTicker": true, "time.After": true, "time.AfterFunc": true, "time.Tick": true,
		"context.WithCancel": true, "context.WithCancelCause": true, "context.WithTimeout": true, "sync.NewCond": true,
	}
	files := 0
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") ||
			strings.HasPrefix(path, filepath.Join("..", "cmd")) {
			return err
		}
		files++
		f, err := goparser.ParseFile(token.NewFileSet(), path, nil, goparser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range f.Decls {
			g, ok := decl.(*ast.GenDecl)
			if !ok || g.Tok != token.VAR {
				continue
			}
			ast.Inspect(g, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.FuncLit:
					return false // its body does not run during initialization
				case *ast.ChanType:
					t.Errorf("%s: a variable of the package holds a channel", path)
				case *ast.SelectorExpr:
					if x, ok := n.X.(*ast.Ident); ok && forbidden[x.Name+"."+n.Sel.Name] {
						t.Errorf("%s: a variable of the package holds what %s.%s makes", path, x.Name, n.Sel.Name)
					}
				}
				return true
			})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files < 50 {
		t.Fatalf("read only %d files", files)
	}
}
