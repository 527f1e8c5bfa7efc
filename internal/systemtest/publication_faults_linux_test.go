package systemtest

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

const (
	publicationPipeline = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {glob: 'in/*', deleted: drop}}
  work: {jq: 'select(.k != ${SKIP}) | .skipped = ${SKIP}'}
  out:  {sink: {%s}}
`
	// publishingCalls are the system calls with which a publication changes a name.
	publishingCalls = "/^(rename|link|unlink)"
)

// A publicationProject replaces the output for the keys 1 and 2 by that for 2 and 3.
type publicationProject struct {
	t     *testing.T
	dir   string
	flags []string
}

// TestPublicationStoppedAtEachStep lets strace kill weir, or fail its call, at each name that a publication changes. Each output
// must then have its old or its new content, and the next run must complete the publication.
func TestPublicationStoppedAtEachStep(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "strace")
	for kind, sink := range map[string]string{
		"single":    "file: out/all.jsonl",
		"parquet":   "file: out/all.parquet",
		"rotating":  "file: 'out/{n}.jsonl', rotate: {size: 1MiB}",
		"by field":  "file: 'out/{json:k}/rows.csv', csv: true",
		"per input": "file: 'out/{input}.jsonl'",
	} {
		for mode, flags := range map[string][]string{"update": {"--update", "--data-dir=d"}, "no data directory": {"--from-start"}} {
			t.Run(kind+","+mode, func(t *testing.T) {
				parallelWithNodes(t, 1)
				p := publicationProject{t, t.TempDir(), flags}
				p.write("p.yaml", fmt.Sprintf(publicationPipeline, sink))
				for k := 1; k <= 3; k++ {
					p.write(fmt.Sprint("in/", k), fmt.Sprintf(`{"k":%d}`+"\n", k))
				}
				p.stopAtEachStep()
			})
		}
	}
}

func (p publicationProject) stopAtEachStep() {
	p.mustRun("weir run p.yaml --set SKIP=3 \"$@\"; mkdir old; cp -a out old; test ! -d d || cp -a d old")
	old := p.outputs()
	p.mustRun("strace -f -o trace -e trace='" + publishingCalls + "' weir run p.yaml --set SKIP=1 \"$@\"")
	want, paths := p.outputs(), p.changedPaths()
	if len(paths) < 2 || maps.Equal(old, want) {
		p.t.Fatalf("the second run has changed %q, and has replaced %q by %q", paths, old, want)
	}
	for _, path := range paths {
		for _, fault := range []string{"signal=KILL", "error=EIO"} {
			p.mustRun("rm -rf out d; cp -a old/* .")
			log, err := p.run(fmt.Sprintf("strace -f -o trace -P '%s' -e trace='%s' -e inject='%[2]s:%s' weir run p.yaml --set SKIP=1 \"$@\"",
				path, publishingCalls, fault))
			got := p.outputs()
			if err == nil && (fault == "signal=KILL" || !maps.Equal(got, want)) {
				p.t.Fatalf("%s at %s: weir exits 0 with %q:\n%s", fault, path, got, log)
			}
			for _, name := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(old))) {
				if got[name] != old[name] && got[name] != want[name] {
					p.t.Fatalf("%s at %s: %s has %q, want %q or %q", fault, path, name, got[name], old[name], want[name])
				}
			}
			log = p.mustRun("weir run p.yaml --set SKIP=1 \"$@\"; ! find . -name '*.next' -o -name '*.withheld' -o -name '.*.1' | grep .")
			if got := p.outputs(); !maps.Equal(got, want) {
				p.t.Fatalf("%s at %s: the next run leaves %q, want %q:\n%s", fault, path, got, want, log)
			}
		}
	}
}

// changedPaths returns the names that the traced run has changed among the outputs, and those of its stored steps.
func (p publicationProject) changedPaths() (paths []string) {
	trace, err := os.ReadFile(filepath.Join(p.dir, "trace"))
	if err != nil {
		p.t.Fatal(err)
	}
	isRelevant := regexp.MustCompile(`/out/|weir-publication$|\.weir\.steps$`)
	isUnpublished := regexp.MustCompile(`\.(next|staged|run)(/|$)|\.new$`)
	for _, match := range regexp.MustCompile(`(?m)"([^"]*)"[^"\n]*$`).FindAllStringSubmatch(string(trace), -1) {
		path := match[1]
		if isRelevant.MatchString(path) && (!isUnpublished.MatchString(path) || strings.HasSuffix(path, ".steps")) && !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// outputs returns the content of the files that a reader sees.
func (p publicationProject) outputs() map[string]string {
	files, out := make(map[string]string), os.DirFS(filepath.Join(p.dir, "out"))
	err := fs.WalkDir(out, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.Contains("/"+name, "/.") {
			return err
		}
		text, err := fs.ReadFile(out, name)
		files[name] = "file: " + string(text)
		return err
	})
	if err != nil {
		p.t.Fatal(err)
	}
	return files
}

func (p publicationProject) write(name, text string) {
	path := filepath.Join(p.dir, name)
	_ = os.MkdirAll(filepath.Dir(path), 0o700) // WriteFile reports the error.
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p publicationProject) run(script string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), "sh", append([]string{"-ec", script, "sh"}, p.flags...)...)
	cmd.Dir = p.dir
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (p publicationProject) mustRun(script string) string {
	p.t.Helper()
	output, err := p.run(script)
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return output
}
