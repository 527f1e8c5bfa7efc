package write

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/connector"
	"weir/stream"
)

// TestNameOwnersOutliveTheRun writes the result of in/a.pdf, and then that of a second input through a new sink.
func TestNameOwnersOutliveTheRun(t *testing.T) {
	for _, c := range []struct {
		name, template, secondPath, secondDir string
		removesOutput, rejected, warns        bool
	}{
		{name: "another extension", template: "{stem}", secondPath: "in/a.docx", secondDir: ".", rejected: true},
		{name: "another directory", template: "{stem}", secondPath: "in/x/a.pdf", secondDir: "x", rejected: true},
		{name: "changed input", template: "{stem}", secondPath: "in/a.pdf", secondDir: "."},
		{name: "removed output", template: "{stem}", secondPath: "in/a.docx", secondDir: ".", removesOutput: true},
		{name: "moved input", template: "{stem}", secondPath: "new/a.pdf", secondDir: ".", warns: true},
		{name: "same key", template: "{key}", secondPath: "in/b.pdf", secondDir: ".", warns: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var log bytes.Buffer
			outDir := t.TempDir()
			env := connector.SinkEnv{Env: connector.Env{Pipeline: "p", Role: "out", DataDir: t.TempDir(), Log: slog.New(slog.NewTextHandler(&log, nil))}}
			writeInNewRun := func(path, dir, body string) error {
				sink, err := OpenDirectory(DirectoryConfig{Path: outDir, Name: c.template})
				if err == nil {
					sink, err = GuardNames(sink.(NamingSink), c.template, env)
				}
				if err != nil {
					t.Fatal(err)
				}
				defer sink.Close()
				r := fileRecord(dir, filepath.Base(path), body)
				r.Header["path"], r.Key = path, []byte("a")
				return sink.Write(t.Context(), []stream.Record{r}, stream.Seen{})
			}
			err := writeInNewRun("in/a.pdf", ".", "first")
			if err == nil && c.removesOutput {
				err = os.Remove(outDir + "/a")
			}
			if err != nil {
				t.Fatal(err)
			}
			err = writeInNewRun(c.secondPath, c.secondDir, "second")
			got, _ := os.ReadFile(outDir + "/a")
			if (err != nil) != c.rejected || (string(got) == "first") != c.rejected || (log.Len() > 0) != c.warns {
				t.Errorf("got the error %v, the output %q and the log %q", err, got, &log)
			}
		})
	}
}
