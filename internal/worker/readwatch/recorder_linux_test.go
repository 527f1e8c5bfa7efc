//go:build !portable

package readwatch

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/responsecache/importlist"
	"weir/internal/responsecache/readlist"
	"weir/internal/tier"
)

// record runs the shell command setup in a new folder, and returns the sum of the reports about the command program.
func record(t *testing.T, setup, program string) (all readlist.Report) {
	t.Helper()
	dir, _ := filepath.EvalSymlinks(t.TempDir()) // The directory exists.
	root := filepath.Join(dir, "root")
	if output, err := exec.Command("sh", "-ec", `mkdir "$0"; cd "$0"; `+setup, root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	r := &Recorder{NewScope: func() Scope {
		source := readlist.Source{Dir: root, IsNoCode: func(path string, _ bool) bool { return filepath.Base(path) == "input" }}
		return Scope{Source: source, Root: root, Ignores: source.IsNoCode, IsSource: func(name string) bool { return filepath.Ext(name) == ".py" }}
	}}
	all.Writes = make(map[readlist.Key]readlist.Write)
	stop := r.Attach(func(_ context.Context, report importlist.Report) (importlist.Reply, error) {
		all.Facts.Add(report.Reads.Facts)
		maps.Copy(all.Writes, report.Reads.Writes)
		all.Gap += report.Reads.Gap
		return importlist.Reply{}, nil
	})
	cmd := exec.Command("sh", "-ec", program)
	cmd.Dir = root
	r.BeforeStart(cmd)
	output, err := cmd.CombinedOutput()
	if stop(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return all
}

func TestRecorderSeesWhatWasOnlyRead(t *testing.T) {
	for _, c := range []struct{ name, setup, program, want string }{
		{"below", "mkdir -p a/b; touch a/b/c unread", "cat a/b/c; ls -R", "a/b/c directory a/b"},
		{"not listed", "mkdir a; touch a/b", "cat a/b", "a/b"},
		{"listed by an interpreter", "mkdir a; touch a/b.py a/c", "ls a; cat a/b.py a/c", "a/b.py a/c"},
		{"written", "touch log cache", "echo 1 >>log; cat cache; echo 1 >new; mv new cache; mkdir made; echo 1 >made/f; cat made/f", ""},
		{"ignored and hidden", "mkdir input .git; touch input/a .git/b .env", "cat input/a .git/b .env", ""},
		{"link to a file", "touch ../model; ln -s ../model current", "cat current", "current"},
		{"link to a directory", "mkdir ../models; touch ../models/m; ln -s ../models .; ln -s . loop", "cat models/m", "models/m"},
		{"two names", "mkdir v1; touch v1/m; ln -s v1 current", "cat current/m", "current/m v1/m"},
		{"bytecode", "mkdir __pycache__; touch helper.py", "cat >__pycache__/helper.cpython-311.pyc", "helper.py"},
	} {
		var got []string
		report := record(t, c.setup, c.program)
		for _, key := range slices.Sorted(maps.Keys(report.Facts)) {
			if report.Writes[key]&readlist.Modified == 0 {
				got = append(got, key.String())
			}
		}
		if strings.Join(got, " ") != c.want || report.Gap != "" {
			t.Errorf("%s: got %q and the gap %q, want %q", c.name, got, report.Gap, c.want)
		}
	}
}

func TestRecorderOutlastsItsOwnListing(t *testing.T) {
	tier.Slow(t)
	report := record(t, fmt.Sprintf("seq %d | xargs mkdir; touch model", maxWatches-1), "cat model")
	if len(report.Facts) != 1 || report.Gap != "" {
		t.Errorf("got %d facts and the gap %q, want one and none", len(report.Facts), report.Gap)
	}
}

func TestRecorderReportsItsBound(t *testing.T) {
	tier.Slow(t)
	report := record(t, fmt.Sprintf("seq %d | xargs touch", readlist.MaxFacts+1), "cat *")
	if len(report.Facts) != readlist.MaxFacts || report.Gap != gapOfTooManyFiles {
		t.Errorf("got %d facts and the gap %q, want %d and %q", len(report.Facts), report.Gap, readlist.MaxFacts, gapOfTooManyFiles)
	}
}
