package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

const plantedSource = `package planted

import ("cmp"; "context"; "errors"; "fmt"; "os")

func unrelated() int { return os.Getpid() }

func f(ctx context.Context, file *os.File, err error, step func() error) {
	_ = cmp.Or(file.Truncate(0), file.Sync()) // found
	err = cmp.Or(err, step()) // found
	_ = cmp.Or(err, fmt.Errorf("close: %w", file.Close())) // found
	defer func() { err = cmp.Or(err, ctx.Err(), file.Close()) }() // found
	_ = cmp.Or(file.Close(), err)
	_ = cmp.Or(err, ctx.Err(), context.Cause(ctx), errors.New(file.Name()), error(nil))
	_ = cmp.Or("", file.Name())
}
`

func TestFindsExactlyThePlantedCalls(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module planted\ngo 1.27\n", "planted.go": plantedSource} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	findings, err := checkTree(dir)
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(plantedSource, "\n") {
		got := strings.Contains(strings.Join(findings, "\n"), "planted.go:"+strconv.Itoa(i+1)+":")
		if want := strings.HasSuffix(line, "// found"); got != want {
			t.Errorf("%s: found is %v, want %v", line, got, want)
		}
	}
}
