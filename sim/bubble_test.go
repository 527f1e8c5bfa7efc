package sim

import (
	"context"
	"errors"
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
	"time"

	"weir/internal/tier"
)

// TestMain gives all tests one processor, as `weir sim` has it: in virtual time nodes wait for each other, and a second
// processor makes that slower. Other packages have the rest of the machine.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400) // as weir sim has it
	os.Exit(m.Run())
}

// In virtual time an hour takes no time. Errors and panics are returned. The error for a goroutine that waits forever names
// it.
func TestVirtually(t *testing.T) {
	tier.In(t, tier.Default, tier.Figures)
	start := time.Now()
	var slept time.Duration
	err := virtually(func() error {
		began := time.Now()
		time.Sleep(time.Hour)
		slept = time.Since(began)
		return errors.New("as it is")
	})
	if err == nil || err.Error() != "as it is" || slept != time.Hour {
		t.Errorf("slept %v, err %v", slept, err)
	}
	tier.AtMost(t, "real time for an hour of virtual time", time.Since(start), 10*time.Second)
	err = virtually(func() error { panic("at the disco") })
	if err == nil || !strings.HasPrefix(err.Error(), "panic: at the disco\n") {
		t.Errorf("a panic was returned as %v", err)
	}
	err = virtually(func() error {
		go waitsForever(make(chan int))
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "deadlock") || !strings.Contains(err.Error(), "waitsForever") {
		t.Errorf("a goroutine that waits forever was returned as %v", err)
	}
}

func waitsForever(c chan int) { <-c }

// Several runs may use virtual time at once.
func TestVirtuallyAtOnce(t *testing.T) {
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			errs <- virtually(func() error {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				<-ctx.Done()
				return nil
			})
		}()
	}
	for range cap(errs) {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
}

// Code that runs in virtual time must not have channels, timers, contexts or goroutines in package variables: two runs would
// share them.
func TestPackagesShareNothing(t *testing.T) {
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
					return false // it runs later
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
