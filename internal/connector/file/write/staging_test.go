package write

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
)

// visibleAndCopies returns the content of the files in dir that a reader sees, and of the copies that a publication keeps.
func visibleAndCopies(t *testing.T, dir string) map[string]string {
	files := make(map[string]string)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !strings.Contains(name, ".weir.") {
			text, err := os.ReadFile(filepath.Join(dir, name))
			files[name] = string(text)
			return err
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// A publication that a crash has interrupted after any step gives the same files when it is applied again.
func TestPublicationSurvivesACrashAfterEachStep(t *testing.T) {
	for keepsCopies, want := range map[bool]map[string]string{
		false: {"b/x.txt": "new", "c/x.txt": "new", "theirs/x.txt": "theirs"},
		true:  {"a/.x.txt.1": "old", "b/.x.txt.1": "old", "b/x.txt": "new", "c/x.txt": "new", "theirs/x.txt": "theirs"},
	} {
		for done, steps := 0, 0; done <= steps; done++ {
			dir := t.TempDir()
			output := Output{Template: dir + "/{json:k}/x.txt", Options: connector.SinkOptions{}, Pipeline: "p", PipelineDir: filepath.Dir(dir)}
			l := output.layout()
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			put := func(root, key, text string) {
				check(os.MkdirAll(filepath.Join(root, key), 0o700))
				check(os.WriteFile(filepath.Join(root, key, "x.txt"), []byte(text), 0o600))
			}
			put(dir, "a", "old")
			put(dir, "b", "old")
			put(dir, "theirs", "theirs")
			list := newWrittenFileList(diskio.OS{}, dir, l.series.Name, sinkRemovalInfo{})
			check(list.save(map[string]fileOwnership{"a/x.txt": {0, "p"}, "b/x.txt": {0, "p"}}))
			check(output.PrepareStaging())
			if l = output.layout(); strings.HasPrefix(l.stagingDir, dir+"/") {
				t.Fatalf("a reader of %s/** would enter %s", dir, l.stagingDir)
			}
			put(l.stagingDir, "b", "new")
			put(l.stagingDir, "c", "new")
			p, err := output.PlanPublication(Replacement{KeepsCopies: keepsCopies})
			check(err)
			steps = len(p.Steps)
			check(publish.Publication{Steps: p.Steps[:done]}.Apply())
			if _, err := os.Stat(filepath.Join(dir, "b/x.txt")); err != nil {
				t.Errorf("after step %d of %v, a file has neither its old nor its new version: %v", done, p.Steps, err)
			}
			check(p.Apply())
			check(p.Apply())
			check(p.RemoveStaging())
			if got := visibleAndCopies(t, dir); !maps.Equal(got, want) || output.IsStaged() {
				t.Errorf("after a crash at step %d of %v, got %v, want %v", done, p.Steps, got, want)
			}
		}
	}
}
