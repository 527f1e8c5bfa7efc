package systemtest

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"weir/internal/servertest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// putObjects stores each text under its key in the bucket "bucket".
func putObjects(t *testing.T, s *servertest.Server, texts map[string]string) {
	var group errgroup.Group
	group.SetLimit(16)
	client := miniotest.Client(t, s)
	for key, text := range texts {
		group.Go(func() error {
			_, err := client.PutObject(t.Context(), "bucket", key, strings.NewReader(text), int64(len(text)), minio.PutObjectOptions{DisableContentSha256: true})
			return err
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

// TestS3ManyObjects reads more objects than fit in two pages of a listing, some with unusual keys. A second run must
// read only what is new.
func TestS3ManyObjects(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 1)
	server, dir := miniotest.Start(t, "bucket"), t.TempDir()
	texts := make(map[string]string)
	for _, name := range []string{"a b", "a+b", "a%20b", "100%", "ä/日本語", "q?x=1&y#z", "<tag>", "[1]", "tab\there", " edge "} {
		texts["logs/"+name] = name + "\n"
	}
	for i := 0; len(texts) < 2500; i++ {
		texts[fmt.Sprintf("logs/%04d", i)] = fmt.Sprintln(i)
	}
	var want strings.Builder
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		want.WriteString(texts[key])
	}
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	fmt.Fprint(z, "compressed")
	z.Close()
	maps.Copy(texts, map[string]string{"logs/empty": "", "logs/dir/": "", "logs/.hidden": "no\n", "logs2": "no\n", "more/z.gz": packed.String()})
	putObjects(t, server, texts)
	run := func(patterns string, flags ...string) (stdout, stderr string, code int) {
		text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: {s3: " + patterns + "}}\n  out: {sink: stdout, order: source}\n"
		if err := os.WriteFile(filepath.Join(dir, "weir.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		var said strings.Builder
		cmd := exec.CommandContext(t.Context(), "weir", append([]string{"run", "weir.yaml", "--data-dir", "data"}, flags...)...)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), server.Env()...), &said
		out, _ := cmd.Output()
		return string(out), said.String(), cmd.ProcessState.ExitCode()
	}
	const patterns = "['s3://bucket/logs/**', 's3://bucket/more/*.gz']"
	if got, output, code := run(patterns); code != 0 || got != want.String()+"compressed\n" {
		t.Fatalf("exit code %d, and %d lines that are not those of the objects in their order:\n%s", code, strings.Count(got, "\n"), output)
	}
	putObjects(t, server, map[string]string{"logs/0000": "0\ngrown\n", "logs/0001": "replaced\n", "logs/0002": "2\n", "logs/new": "new\n"})
	if got, output, code := run(patterns, "--resume"); code != 0 || got != "grown\nreplaced\nnew\n" {
		t.Errorf("the second run has exit code %d and prints %.200q:\n%s", code, got, output)
	}
	if _, output, code := run("'s3://bucket/logs/*.csv'"); code != 78 || !strings.Contains(output, "s3://bucket/logs/*.csv matches no object") {
		t.Errorf("without a match the exit code is %d:\n%s", code, output)
	}
}
