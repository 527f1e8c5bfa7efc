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

// TestMain runs all tests on one processor, as `weir sim` does. In virtual time the nodes mostly wait for each other,
// and a second processor only makes that slower. It also leaves the rest of the machine to other packages' tests.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400) // as in weir sim
	os.Exit(m.Run())
}

// An hour of virtual time passes almost immediately. Errors and panics are returned, and the error for a goroutine that
// blocks forever shows its stack.
func TestRunInVirtualTime(t *testing.T) {
	tier.In(t, tier.Default, tier.Figures)
	start := time.Now()
	var slept time.Duration
	err := runInVirtualTime(func() error {
		sleptFrom := time.Now()
		time.Sleep(time.Hour)
		slept = time.Since(sleptFrom)
		return errors.New("as it is")
	})
	if err == nil || err.Error() != "as it is" || slept != time.Hour {
		t.Errorf("slept %v, err %v", slept, err)
	}
	tier.AtMost(t, "real time for an hour of virtual time", time.Since(start), 10*time.Second)
	err = runInVirtualTime(func() error { panic("at the disco") })
	if err == nil || !strings.HasPrefix(err.Error(), "panic: at the disco\n") {
		t.Errorf("a panic was returned as %v", err)
	}
	err = runInVirtualTime(func() error {
		go waitsForever(make(chan int))
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "deadlock") || !strings.Contains(err.Error(), "waitsForever") {
		t.Errorf("a goroutine that waits forever was returned as %v", err)
	}
}

func waitsForever(c chan int) { <-c }

// Several runs may use virtual time concurrently.
func TestVirtuallyAtOnce(t *testing.T) {
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			errs <- runInVirtualTime(func() error {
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
