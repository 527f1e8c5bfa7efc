package systemtest

import (
	"compress/gzip"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

const largeObjectsPipeline = `
pipeline: p
graph: in -> work -> plain, packed
record-max: 1KiB
roles:
  in:     {tap: {s3: 's3://bucket/in/'}, records: file}
  work:   {sh: 'cat "$WEIR_INPUT"', input: path}
  plain:  {sink: {s3: 's3://bucket/plain/'}}
  packed: {sink: {s3: 's3://bucket/packed/{dir}/{name}.gz'}}
`

// TestS3FilesAboveRecordMax copies objects that need no reference, one request, and several parts. It also
// redoes an object that has gone missing.
func TestS3FilesAboveRecordMax(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newConnectorRig(t, "unused")
	server := miniotest.Start(t, "bucket")
	r.env = server.Env()
	r.writeFile("weir.yaml", largeObjectsPipeline)
	random, err := io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{}), 10<<20))
	r.must(err)
	objects := map[string]string{"in/small": "a", "in/sub/medium": string(random[:5000]), "in/parts": string(random)}
	putObjects(t, server, objects)
	run := func(want string, flags ...string) {
		if output, code := r.runWeir(append([]string{"run", "weir.yaml", "--data-dir", "d"}, flags...)...); code != 0 || !strings.Contains(output, want) {
			t.Fatalf("exit code %d, want 0 and %q:\n%s", code, want, output)
		}
	}
	run("read   3 ")
	run("read   0 ")
	r.must(miniotest.Client(t, server).RemoveObject(t.Context(), "bucket", "plain/sub/medium", minio.RemoveObjectOptions{}))
	run("missing 1 output of earlier runs: s3://bucket/plain/sub/medium\n", "--resume")
	run("read   1 ")
	open := func(key string) io.Reader {
		object, err := miniotest.Client(t, server).GetObject(t.Context(), "bucket", key, minio.GetObjectOptions{})
		r.must(err)
		t.Cleanup(func() { object.Close() })
		return object
	}
	for key, want := range objects {
		name := strings.TrimPrefix(key, "in/")
		unpacked, err := gzip.NewReader(open("packed/" + name + ".gz"))
		r.must(err)
		for _, result := range []io.Reader{open("plain/" + name), unpacked} {
			if got, err := io.ReadAll(result); err != nil || string(got) != want {
				t.Errorf("%s: got %d bytes, want %d: %v", name, len(got), len(want), err)
			}
		}
	}
}

func TestUpdateRemovesOutdatedObjects(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newConnectorRig(t, "unused")
	server := miniotest.Start(t, "bucket")
	r.env = server.Env()
	putObjects(t, server, map[string]string{"in/a": "a"})
	for _, suffix := range []string{"old", "new"} {
		r.writeFile("weir.yaml", "pipeline: p\ngraph: in -> name -> out\nroles:\n  in: {tap: {s3: 's3://bucket/in/*'}, records: file}\n"+
			`  name: {sh: 'cat >"$WEIR_OUTPUT/a.`+suffix+`"', output: files}`+"\n  out: {sink: {s3: 's3://bucket/out/{name}'}}\n")
		if output, code := r.runWeir("run", "weir.yaml", "--data-dir", "d", "--update"); code != 0 {
			t.Fatalf("exit code %d:\n%s", code, output)
		}
	}
	var keys []string
	for object := range miniotest.Client(t, server).ListObjects(t.Context(), "bucket", minio.ListObjectsOptions{Prefix: "out/"}) {
		keys = append(keys, object.Key)
	}
	if got := strings.Join(keys, " "); got != "out/a.new" {
		t.Errorf("the bucket has %q, want only out/a.new", got)
	}
}
