package systemtest

import (
	"maps"
	"os"
	"regexp"
	"testing"

	"github.com/minio/minio-go/v7"

	"weir/internal/failure/exitcode"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

const twoBucketSinksPipeline = `
pipeline: p
graph: in -> parts, named
roles:
  in:    {tap: {glob: 'in-*'}, records: file}
  parts: {sink: {s3: 's3://bucket/parts/{n}.txt'}}
  named: {sink: {s3: 's3://bucket/named/'}}
`

// TestS3StaleObjects deletes an input file and reruns with --from-start. The run must warn about the objects that
// remain from the earlier runs. It keeps the numbered ones under other names.
func TestS3StaleObjects(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newConnectorRig(t, "unused")
	server := miniotest.Start(t, "bucket")
	r.env = server.Env()
	r.writeFile("weir.yaml", twoBucketSinksPipeline)
	warning := regexp.MustCompile(`(?m)^weir: warning: the output of role (\w+) also has objects that this run has not written: (.*); remove those that are stale$`)
	run := func(want map[string]string, flags ...string) {
		t.Helper()
		output, code := r.runWeir(append([]string{"run", "weir.yaml", "--data-dir", "d"}, flags...)...)
		got := make(map[string]string)
		for _, match := range warning.FindAllStringSubmatch(output, -1) {
			got[match[1]] = match[2]
		}
		if code != 0 || !maps.Equal(got, want) {
			t.Fatalf("the run has exit code %d and names %q, want %q:\n%s", code, got, want, output)
		}
	}
	putObjects(t, server, map[string]string{"parts/README": "It does not fit the name."})
	r.writeFile("in-a", "a\n")
	run(nil)
	r.writeFile("in-b", "b\n")
	run(nil) // This run resumes, so the earlier objects are part of its result.

	r.must(os.Remove(r.path("in-b")))
	run(map[string]string{
		"named": "s3://bucket/named/in-b",
	}, "--from-start")

	for _, key := range []string{"parts/00000001.txt.1", "parts/00000002.txt.1", "parts/00000003.txt", "named/in-b"} {
		r.must(miniotest.Client(t, server).RemoveObject(t.Context(), "bucket", key, minio.RemoveObjectOptions{}))
	}
	run(nil, "--from-start")
}

// TestS3ObjectsNamedByID checks that a run without a data directory adds nothing beside the objects of an earlier one.
func TestS3ObjectsNamedByID(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newConnectorRig(t, "unused")
	server := miniotest.Start(t, "bucket")
	r.env = server.Env()
	r.writeFile("weir.yaml", `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {glob: 'in-*'}, records: file}
  out: {sink: {s3: 's3://bucket/out/{id}'}}
`)
	for _, run := range []struct {
		newFile string
		code    int
	}{{"in-b", exitcode.OK}, {"in-a", exitcode.Config}} {
		r.writeFile(run.newFile, "a line\n")
		output, code := r.runWeir("run", "weir.yaml")
		if objects := readObjects(t, server, "out/"); code != run.code || len(objects) != 1 {
			t.Fatalf("the run has exit code %d and leaves %q, want %d and one object:\n%s", code, objects, run.code, output)
		}
	}
}
