package write

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/csvrows"
	"weir/internal/connector/fileseries"
	"weir/internal/record/docbuffer"
	"weir/internal/tier"
	"weir/stream"
)

// autoFlushSink flushes after every Write, and retries the Flush while the disk is full.
type autoFlushSink struct{ stream.Sink }

func (s autoFlushSink) Path() string { return "" }

func (s autoFlushSink) Begin(ctx context.Context, fresh bool) error {
	if f, ok := s.Sink.(stream.FileSink); ok {
		return f.Begin(ctx, fresh)
	}
	return nil
}

func (s autoFlushSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	err := s.Sink.Write(ctx, rs, seen)
	for retry := err == nil; retry; _, retry = stream.RetryAfter(err) {
		_, err = s.Sink.(stream.BufferedSink).Flush(ctx, true)
	}
	return err
}

// fakeFileEncoding is a connector.FileEncoding that stores plain lines. It takes the code paths of Parquet.
type fakeFileEncoding struct{ connector.Encoding }

func (fakeFileEncoding) Schema() []byte                    { return []byte("text") }
func (fakeFileEncoding) NewRowBuffer() connector.RowBuffer { return new(csvrows.TextBuffer) }

// AppendableSuffix returns nil for some file sizes, so that Join is exercised too.
func (e fakeFileEncoding) AppendableSuffix(file *io.SectionReader, more []*io.SectionReader) ([]byte, error) {
	if file.Size()%3 == 0 {
		return nil, nil
	}
	var tail bytes.Buffer
	err := e.Join(&tail, more)
	return tail.Bytes(), err
}

func (fakeFileEncoding) ChooseSchema([][]byte, *docbuffer.Set, []connector.InputTable, *slog.Logger) error {
	return nil
}

func (fakeFileEncoding) Join(w io.Writer, files []*io.SectionReader) error {
	for _, f := range files {
		if _, err := io.Copy(w, f); err != nil {
			return err
		}
	}
	return nil
}

// crashObjectStore is an ObjectStore whose client is killed along with a crashDisk, before or after an upload.
type crashObjectStore struct {
	disk   *crashDisk
	bodies map[string][]byte // by key and token
}

func (crashObjectStore) LastNumber(context.Context) (int64, error)        { return 0, nil }
func (crashObjectStore) InspectNewest(context.Context, InspectFunc) error { return nil }
func (crashObjectStore) Close()                                           {}

func (o crashObjectStore) Create(_ context.Context, name string, n int64, token string, body []byte) error {
	o.disk.mu.Lock()
	defer o.disk.mu.Unlock()
	if err := o.disk.countOp(); err != nil {
		return err
	}
	o.bodies[fileseries.WithNumber(name, n)+token] = body
	return o.disk.countOp()
}

func runPartitionedCrashCase(t *testing.T, seed uint64, killAt int, powerCut bool) (ops int) {
	name := fmt.Sprintf("seed %d, killed at %d, power cut %v", seed, killAt, powerCut)
	fileEncoding := func() connector.FileEncoding { return fakeFileEncoding{} }
	cfg := []PartitionedConfig{
		{Template: "dir/{json:k}/{n}"}, {Template: "dir/{json:k}/all"}, {Template: "bucket/{json:k}/{n}"},
		{Template: "dir/{json:k}/{n}", Encoding: fileEncoding}, {Template: "dir/{json:k}/all", Encoding: fileEncoding},
	}[seed%5]
	cfg.DataDir = "dir/.data"
	cfg.Endless = killAt%2 == 1 // With bounded input, an immutable file without {n} is hidden until Close.
	if strings.Contains(cfg.Template, "{n}") {
		cfg.Rotate.Size = 80
	}
	u := newFakeUpstream(rand.New(rand.NewPCG(seed, 1)))
	u.records, u.acked = u.records[:8], u.acked[:8]
	for i := range u.records {
		u.records[i].Body = fmt.Appendf(nil, "{\"k\":%d,\"a\":%d}\n{\"k\":%d,\"b\":%[2]d}", u.rnd.IntN(3), i, u.rnd.IntN(3))
	}
	outputs := make(map[string][]byte)
	u.open = func(d *crashDisk, _ string) (stream.Sink, error) {
		cfg.disk = d
		if strings.HasPrefix(cfg.Template, "bucket") {
			return autoFlushSink{NewPartitionedObjectSink(cfg, "", crashObjectStore{d, outputs})}, nil
		}
		s, err := OpenPartitioned(cfg)
		return autoFlushSink{s}, err
	}
	d, ops := u.runWithRestarts(t, seed, killAt, powerCut)
	for _, path := range d.visiblePaths() {
		outputs[path] = d.files[path].data
	}
	var all []byte
	for path, data := range outputs {
		text := decodeOutput(t, path, data)
		if strings.Count(text, `"k":`+strings.Split(path, "/")[1]) != strings.Count(text, "\n") || cfg.Rotate.Size > 0 && len(text) > 80 {
			t.Fatalf("%s: %s has %q", name, path, text)
		}
		all = append(all, text...)
	}
	u.checkExactlyOnce(t, all, name)
	return ops
}

// The sink is killed, or loses power, at each disk operation in turn, sometimes on a full disk. It must store each line
// exactly once.
func TestPartitionedSinkIsExactlyOnceAcrossCrashes(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range tier.Size[uint64](10, 300) {
		synctest.Test(t, func(t *testing.T) {
			for k := range runPartitionedCrashCase(t, seed, 0, false) {
				runPartitionedCrashCase(t, seed, k+1, false)
				runPartitionedCrashCase(t, seed, k+1, true)
			}
		})
	}
}

// runPartitioned performs a fresh run that flushes after each block.
func runPartitioned(t *testing.T, template string, env connector.SinkEnv, pause time.Duration, blocks ...string) error {
	t.Helper()
	s, err := OpenPartitioned(PartitionedConfig{Template: template, SinkEnv: env})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	err = autoFlushSink{s}.Begin(t.Context(), true)
	for i := 0; i < len(blocks) && err == nil; i++ {
		err = autoFlushSink{s}.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(blocks[i])}}}, stream.Seen{})
		time.Sleep(pause)
	}
	return err
}

func checkOutputs(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := make(map[string]string)
	paths, _ := filepath.Glob(dir + "/[^.]*")
	for _, path := range paths {
		data, _ := os.ReadFile(path)
		got[filepath.Base(path)] = decodeOutput(t, path, data)
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPartitionedSinkHandlesFilesOfEarlierRun(t *testing.T) {
	const old, next = "k,v\na,1\n", "k,v\na,2\na,3\n"
	for name, c := range map[string]struct {
		env  connector.SinkEnv
		want map[string]string
	}{
		"replace": {connector.SinkEnv{}, map[string]string{"a": next}},
		"keep":    {connector.SinkEnv{Keep: true}, map[string]string{"a": next, "a.1": old}},
		"append":  {connector.SinkEnv{SinkOptions: connector.SinkOptions{Append: true}}, map[string]string{"a": old + "a,2\na,3\n"}},
		"group":   {connector.SinkEnv{Feed: connector.UpstreamTaps{Continues: true}}, map[string]string{"a": old + "a,2\na,3\n"}},
	} {
		for _, file := range []string{"/a", "/{json:k}"} {
			t.Run(name+file, func(t *testing.T) {
				dir := t.TempDir()
				c.env.CSV = true
				err := runPartitioned(t, dir+file, c.env, 0, `{"k":"a","v":1}`)
				if err = errors.Join(err, runPartitioned(t, dir+file, c.env, 0, `{"k":"a","v":2}`, `{"v":3,"k":"a"}`)); err != nil {
					t.Fatal(err)
				}
				checkOutputs(t, dir, c.want)
			})
		}
	}
}

func TestPartitionedSinkProtectsForeignFiles(t *testing.T) {
	dir := t.TempDir()
	env := connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true}}
	if err := runPartitioned(t, dir+"/a.gz", env, 0, `{"x":1}`); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"this sink has not written it", "has different columns from k"} {
		if err := runPartitioned(t, dir+"/{json:k}.gz", env, 0, `{"k":"a"}`); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		env.Append = true
	}
	env.Header = "x"
	if err := runPartitioned(t, dir+"/{json:k}.gz", env, 0, `{"k":"a","x":2}`); err != nil {
		t.Fatal(err)
	}
	checkOutputs(t, dir, map[string]string{"a.gz": "x\n1\n2\n"})
}

func TestPartitionedSinkRotates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		env := connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true, Rotate: connector.Rotate{Size: 9, Every: 30 * time.Minute}}}
		if err := runPartitioned(t, dir+"/{hour}-{n}", env, 20*time.Minute, `{"a":1}`, `{"a":2}`, `{"a":3}`, `{"a":4}`, `{"a":"5\n6\n7\n8"}`); err != nil {
			t.Fatal(err)
		}
		checkOutputs(t, dir, map[string]string{
			"00-00000001": "a\n1\n2\n", "00-00000002": "a\n3\n", "01-00000003": "a\n4\n", "01-00000004": "a\n\"5\n6\n7\n8\"\n",
		})
	})
}

func TestTooManyPartitions(t *testing.T) {
	var block []byte
	for i := range maxPartitions + 1 {
		block = fmt.Appendf(block, "{\"k\":%d}\n", i)
	}
	dir := t.TempDir()
	if err := runPartitioned(t, dir+"/{json:k}", connector.SinkEnv{}, 0, string(block)); !strings.Contains(fmt.Sprint(err), "more than 10000 different names") {
		t.Error(err)
	}
	checkOutputs(t, dir, nil)
}

// A redelivered record gives the same dead letters as before, and its other lines are not added again.
func TestRejectedLinesAreStableOnRedelivery(t *testing.T) {
	var out bytes.Buffer
	s := CSVWriter(connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true}}, Writer(&out, "out"))
	r := stream.Record{Out: stream.Out{Body: []byte("{\"a\":1,\"c\":1}\n\n{\"a\":}\n{\"a\":[1,2],\"c\":null}")}}
	err := autoFlushSink{s}.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("{\"a\":-1}\n{\"=b\":\"-1+1\",\"a\":\"\"}")}}}, stream.Seen{})
	err = errors.Join(err, s.Write(t.Context(), []stream.Record{r}, stream.Seen{}))
	for range 2 {
		if got := s.(connector.LineRejecter).Refused(&r); len(got) != 2 || got[0].Index != 0 || got[1].Index != 2 {
			t.Errorf("it refuses %+v", []stream.FailedLine(got))
		}
		err = errors.Join(err, autoFlushSink{s}.Write(t.Context(), nil, stream.Seen{}))
	}
	if want := "a,'=b\n-1,\n\"\",'-1+1\n\"[1,2]\",\n"; out.String() != want || err != nil {
		t.Errorf("got %q, %v; want %q", &out, err, want)
	}
}

// The columns are inferred from the first rows, no matter how those are split into batches.
func TestInferredColumnsIgnoreBatchBoundaries(t *testing.T) {
	lines := slices.Repeat([]string{`{"a":1}`}, maxSampleLines-1)
	lines = append(lines, "no row", `{"last":2}`, `{"late":3}`)
	for _, size := range []int{1, 99, len(lines)} {
		synctest.Test(t, func(t *testing.T) {
			var out bytes.Buffer
			var rejected []string
			s := CSVWriter(connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true}}, Writer(&out, "out")).(*csvStreamSink)
			for batch := range slices.Chunk(lines, size) {
				r := stream.Record{Out: stream.Out{Body: []byte(strings.Join(batch, "\n"))}}
				err := s.Write(t.Context(), []stream.Record{r}, stream.Seen{})
				for _, line := range s.Refused(&r) {
					rejected = append(rejected, string(line.Body))
				}
				time.Sleep(time.Millisecond)
				_, due := s.Buffered()
				if _, flushErr := s.Flush(t.Context(), time.Now().After(due)); err != nil || flushErr != nil {
					t.Fatal(err, flushErr)
				}
			}
			_, err := s.Flush(t.Context(), true)
			want := "a,last\n" + strings.Repeat("1,\n", maxSampleLines-1) + ",2\n"
			if err != nil || out.String() != want || !slices.Equal(rejected, []string{"no row", `{"late":3}`}) {
				t.Errorf("batches of %d give %.20q and %v, without %q", size, &out, err, rejected)
			}
		})
	}
}

// A file that cannot be appended to gets its final name at Close, unless the sink may never be closed.
func TestImmutableFileIsHiddenUntilClose(t *testing.T) {
	for _, env := range []connector.SinkEnv{{}, {Endless: true}, {Keep: true}} {
		for _, text := range []string{"", "a\nb\n"} {
			dir := t.TempDir()
			s, err := OpenPartitioned(PartitionedConfig{SinkEnv: env, Template: dir + "/out", Encoding: func() connector.FileEncoding { return fakeFileEncoding{} }})
			if err != nil {
				t.Fatal(err)
			}
			err = autoFlushSink{s}.Begin(t.Context(), true)
			for line := range strings.Lines(text) {
				err = errors.Join(err, autoFlushSink{s}.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(line)}}}, stream.Seen{}))
			}
			want := map[string]string{"out": text}
			if text != "" && (env.Endless || env.Keep) {
				checkOutputs(t, dir, want)
			} else {
				checkOutputs(t, dir, nil)
			}
			if err = errors.Join(err, s.Close()); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(dir + "/out"); string(got) != text || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, text)
			}
		}
	}
}

// A batch that is processed on several cores keeps the order within each partition, and the indexes of rejected lines.
func TestParallelBatchKeepsOrderAndLineIndexes(t *testing.T) {
	var block []byte
	var texts [5][]byte
	for i := range maxRoutedLines/2 + 7 {
		line := fmt.Appendf(nil, "{\"k\":%d,\"i\":%d}\n", i%len(texts), i)
		block = append(block, line...)
		texts[i%len(texts)] = append(texts[i%len(texts)], line...)
	}
	dir := t.TempDir()
	s, err := OpenPartitioned(PartitionedConfig{Template: dir + "/{json:k}.gz"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	rs := []stream.Record{{Out: stream.Out{Body: block}}, {ID: stream.ID{Seq: 1}, Out: stream.Out{Body: append([]byte("\nbad\n"), block...)}}}
	for range 2 {
		err := s.Write(t.Context(), rs, stream.Seen{})
		if got := s.(connector.LineRejecter).Refused(&rs[1]); len(got) != 1 || got[0].Index != 1 {
			t.Errorf("it refuses %+v", []stream.FailedLine(got))
		}
		if err = errors.Join(err, autoFlushSink{s}.Write(t.Context(), nil, stream.Seen{})); err != nil {
			t.Fatal(err)
		}
	}
	want := make(map[string]string)
	for k, text := range texts {
		want[fmt.Sprint(k, ".gz")] = strings.Repeat(string(text), 4)
	}
	checkOutputs(t, dir, want)
}

// BenchmarkPartitions stores 16 MB of lines in 1,000 files.
func BenchmarkPartitions(b *testing.B) {
	var block []byte
	for i := range 160_000 {
		block = fmt.Appendf(block, `{"id":%d,"app":"app%d","time":"2026-03-01T00:00:00Z","msg":"%032x"}`+"\n", i, rand.IntN(1000), i)
	}
	s, err := OpenPartitioned(PartitionedConfig{Template: b.TempDir() + "/{json:app}/{n}"})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	b.SetBytes(int64(len(block)))
	b.ReportAllocs()
	for b.Loop() {
		if err := (autoFlushSink{s}).Write(b.Context(), []stream.Record{{Out: stream.Out{Body: block}}}, stream.Seen{}); err != nil {
			b.Fatal(err)
		}
	}
}
