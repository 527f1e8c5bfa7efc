package systemtest

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// readObjects returns the content of the objects below a prefix, by key.
func readObjects(t *testing.T, s *servertest.Server, prefix string) map[string]string {
	t.Helper()
	client, objects := miniotest.Client(t, s), make(map[string]string)
	for info := range client.ListObjectsIter(t.Context(), "bucket", minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		object, err := client.GetObject(t.Context(), "bucket", info.Key, minio.GetObjectOptions{})
		var content []byte
		if err == nil {
			content, err = io.ReadAll(object)
			object.Close()
		}
		if err != nil {
			t.Fatal(err, info.Err)
		}
		objects[info.Key] = string(content)
	}
	return objects
}

func removeObjects(t *testing.T, s *servertest.Server, prefix string) {
	t.Helper()
	for key := range readObjects(t, s, prefix) {
		if err := miniotest.Client(t, s).RemoveObject(t.Context(), "bucket", key, minio.RemoveObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// A bucketRig runs the pipeline in -> work -> out, whose output is below out/ in a bucket.
type bucketRig struct {
	*connectorRig
	store     *servertest.Server
	tap, sink string
}

func newBucketRig(t *testing.T, tap, sink string) bucketRig {
	r := bucketRig{newConnectorRig(t, "unused"), miniotest.Start(t, "bucket"), tap, sink}
	r.env = append(r.store.Env(), "XDG_CACHE_HOME="+t.TempDir())
	return r
}

// run returns the output of a run in which the role "work" is a shell command.
func (r bucketRig) run(work string, wantCode int, flags ...string) string {
	r.t.Helper()
	r.writeFile("weir.yaml", fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: %s\n  work: {sh: %q, mode: each, attempts: 1}\n"+
		"  out: {sink: {s3: '%s'}}\n", r.tap, work, r.sink))
	output, code := r.runWeir(append([]string{"run", "weir.yaml"}, flags...)...)
	if code != wantCode {
		r.t.Fatalf("%s %s: exit code %d, want %d:\n%s", work, flags, code, wantCode, output)
	}
	return output
}

// expect compares the objects with want, which has a key, "=" and the content for each. Hidden ones count unless skipsHidden is set.
func (r bucketRig) expect(skipsHidden bool, want ...string) {
	r.t.Helper()
	var got []string
	for key, content := range readObjects(r.t, r.store, "out/") {
		if !skipsHidden || !strings.Contains(key, "/.") {
			got = append(got, strings.TrimPrefix(key, "out/")+"="+strings.TrimSpace(content))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.t.Fatalf("the bucket has %q, want %q", got, want)
	}
}

func TestS3StartOverReplacesOwnObjects(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {glob: 'in-*'}}", "s3://bucket/out/{n}.txt")
	r.writeFile("in-a", "a\n")
	r.run("cat", 0, "--data-dir", "d")
	r.writeFile("in-b", "b\n")
	r.run("cat", 0, "--data-dir", "d")
	r.run("cat", exitcode.Config, "--data-dir", "other")
	r.run("cat", exitcode.Config, "--data-dir", "other", "--from-start")
	r.run("cat", 0, "--data-dir", "other", "--resume")
	putObjects(t, r.store, map[string]string{"out/00000002.txt": "corrected"})
	r.expect(false, "00000001.txt=a", "00000002.txt=corrected", "00000003.txt=a\nb")

	r.run("tr a-z A-Z", 0, "--data-dir", "d", "--limit", "1")
	r.expect(true, "00000001.txt=a", "00000002.txt=corrected", "00000003.txt=a\nb")
	removeObjects(t, r.store, "out/.weir")
	r.run("tr a-z A-Z", exitcode.Config, "--data-dir", "d", "--resume")

	r.run("tr a-z A-Z", 0, "--data-dir", "d", "--from-start")
	r.expect(false, "00000002.txt=corrected", "00000003.txt=a\nb", "00000004.txt=A\nB")
	r.run("exit 65", exitcode.Data, "--data-dir", "d")
	r.expect(true, "00000002.txt=corrected", "00000003.txt=a\nb", "00000004.txt=A\nB")
	r.run("tr ab 12", 0, "--data-dir", "d")
	r.expect(false, "00000002.txt=corrected", "00000003.txt=a\nb", "00000005.txt=1\n2")
}

func TestS3ObjectsStopARunWithoutDataDir(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {file: in}}", "s3://bucket/out/{n}.txt")
	r.writeFile("in", "a\n")
	r.run("cat", 0)
	r.run("cat", exitcode.Config)
	r.run("cat", exitcode.Config, "--from-start")
	r.run("cat", 0, "--resume")
	r.expect(false, "00000001.txt=a", "00000002.txt=a")
}

func TestS3ObjectForEachInput(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {s3: 's3://bucket/in/', exclude: '*.tmp', deleted: drop}}", "s3://bucket/out/{input}.txt")
	putObjects(t, r.store, map[string]string{"in/a.log": "a\n", "in/sub/b.log": "b\n", "in/c.log": "c\n",
		"in/sub/d.tmp": "d\n", "in/_SUCCESS": "{}\n", "in/sub_$folder$": "x\n"})
	r.run("cat", 0, "--data-dir", "d")
	r.expect(false, "a.txt=a", "c.txt=c", "sub/b.txt=b")
	r.run("exit 65", exitcode.Data, "--data-dir", "d")
	r.expect(false, "a.txt=a", "c.txt=c", "sub/b.txt=b")
	r.run("tr a-z A-Z", 0, "--data-dir", "d")
	r.expect(false, "a.txt=A", "c.txt=C", "sub/b.txt=B")

	removeObjects(t, r.store, "out/sub/")
	removeObjects(t, r.store, "in/a.log")
	removeObjects(t, r.store, "in/c.log")
	putObjects(t, r.store, map[string]string{"out/c.txt": "corrected"})
	r.run("tr a-z A-Z", 0, "--data-dir", "d")
	r.expect(false, "c.txt=corrected", "sub/b.txt=B")

	r.run("tr b 2", 0)
	r.expect(false, "c.txt=corrected", "sub/b.txt=2")
}

// The memory for records holds only a few of the images, so the sink must ack many times.
func TestS3ObjectsHaveAUsefulSize(t *testing.T) {
	tier.In(t, tier.E2E)
	const images = 60
	for _, extension := range []string{"parquet", "csv", "jsonl"} {
		t.Run(extension, func(t *testing.T) {
			r := newBucketRig(t, "{tap: {glob: 'in-*'}, records: file}", "s3://bucket/out/{n}."+extension)
			for i := range images {
				r.writeFile(fmt.Sprintf("in-%02d", i), strings.Repeat("x", 900_000))
			}
			const label = `echo "{\"name\":\"$WEIR_HEADER_NAME\"}"`
			r.run(label, 0)
			objects := readObjects(t, r.store, "out/")
			content := []byte(objects["out/00000001."+extension])
			if decode := map[string]func(*connectorRig, []byte) []byte{"parquet": decodeParquetOutput, "csv": decodeCSVOutput}[extension]; decode != nil {
				content = decode(r.connectorRig, content)
			}
			if rows := strings.Count(string(content), "in-"); len(objects) != 1 || rows != images {
				t.Errorf("got %q with %d rows in the first, want one object with %d", slices.Sorted(maps.Keys(objects)), rows, images)
			}
		})
	}
}

func TestS3HeldRowsSurviveAKill(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {glob: 'in-*'}, records: file}", "s3://bucket/out/{n}.jsonl")
	var want []string
	for i := range 60 {
		r.writeFile(fmt.Sprintf("in-%02d", i), strings.Repeat("x", 900_000))
		want = append(want, fmt.Sprintf("%02d", i))
	}
	r.must(os.Mkdir(r.path("armed"), 0o700))
	const work = `if ls -R | grep -q '[.]held$' && rmdir armed 2>/dev/null; then kill -9 $PPID; fi; echo ${WEIR_HEADER_NAME#in-}`
	r.run(work, -1, "--data-dir", "d")
	r.expect(false)
	r.run(work, 0, "--data-dir", "d", "--resume")
	objects := readObjects(t, r.store, "out/")
	if got := slices.Sorted(strings.FieldsSeq(objects["out/00000001.jsonl"])); len(objects) != 1 || !slices.Equal(got, want) {
		t.Errorf("got %q, want one object with %s", objects, want)
	}
}

func TestS3DamagedObjectFailsAlone(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {s3: 's3://bucket/in/'}}", "s3://bucket/out/{n}.txt")
	const linesPerShard = 20_000
	shards := make(map[string]string)
	for shard := range 4 {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		for line := range linesPerShard {
			fmt.Fprintf(w, "%d-%d\n", shard, line)
		}
		r.must(w.Close())
		shards[fmt.Sprintf("in/%d.gz", shard)] = packed.String()
	}
	expectLines := func(atLeast int) {
		t.Helper()
		lines := slices.Sorted(strings.FieldsSeq(strings.Join(slices.Collect(maps.Values(readObjects(t, r.store, "out/"))), "")))
		if all, distinct := len(lines), len(slices.Compact(lines)); all != distinct || all < atLeast {
			t.Fatalf("got %d lines, of which %d differ, want at least %d without duplicates", all, distinct, atLeast)
		}
	}
	putObjects(t, r.store, shards)
	putObjects(t, r.store, map[string]string{"in/0.gz": shards["in/0.gz"][:30_000], "in/3.gz": shards["in/3.gz"][:30_000]})
	for range 2 {
		r.run("cat", exitcode.Data, "--data-dir", "d")
		expectLines(2 * linesPerShard)
	}
	putObjects(t, r.store, shards)
	r.run("cat", 0, "--data-dir", "d")
	expectLines(4 * linesPerShard)
}

func TestS3OverwrittenObjectOfDeletedInputStays(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {glob: 'in-*', deleted: drop}, records: file}", "s3://bucket/out/{name}")
	for _, name := range []string{"a", "b", "c"} {
		r.writeFile("in-"+name, name+"\n")
	}
	r.run("cat", 0, "--data-dir", "first")
	r.must(os.CopyFS(r.path("d"), os.DirFS(r.path("first")))) // The copy has new times.
	putObjects(t, r.store, map[string]string{"out/in-a": "mine"})
	r.must(os.Remove(r.path("in-a")))
	r.must(os.Remove(r.path("in-b")))
	if output := r.run("cat", 0, "--data-dir", "d"); !strings.Contains(output, "has overwritten: s3://bucket/out/in-a") {
		t.Errorf("the run does not name the object that stays:\n%s", output)
	}
	r.expect(false, "in-a=mine", "in-c=c")
}

func TestS3HeldRowsOfAnotherAddressFailTheRun(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newBucketRig(t, "{tap: {glob: 'in-*'}}", "s3://bucket/out/{n}.txt")
	r.writeFile("in-a", "a\n")
	// MinIO lists keys with a name that is too long for its disk, but stores none.
	r.sink = "s3://bucket/out/{n}" + strings.Repeat("x", 300) + ".txt"
	r.run("cat", exitcode.Config, "--data-dir", "d")
	r.sink = "s3://bucket/out/{n}.txt"
	if output := r.run("cat", exitcode.Config, "--data-dir", "d", "--resume"); !strings.Contains(output, "has collected for an S3 sink") {
		t.Errorf("the run does not name the cause:\n%s", output)
	}
	r.run("cat", 0, "--data-dir", "d", "--from-start")
	r.expect(false, "00000001.txt=a")
}
