package s3

import (
	"bytes"
	"compress/gzip"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/s3/s3config"
	"weir/stream"
)

// fakeBucket is an in-memory object store with a single bucket, named bkt.
type fakeBucket struct {
	mu      sync.Mutex
	bodies  map[string]string
	headers map[string]http.Header
	// onPut injects a failure into a PUT: its status and error code, and whether the object is stored nevertheless. A
	// status of 0 lets the PUT succeed.
	onPut func(key string) (status int, code string, stores bool)

	lacksConditionalPut bool // rejects If-None-Match
}

func newFakeBucket(t *testing.T) *fakeBucket {
	b := &fakeBucket{bodies: make(map[string]string), headers: make(map[string]http.Header)}
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": server.URL, "AWS_ENDPOINT_URL_S3": server.URL, "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "hunter22", "AWS_PROFILE": "", "AWS_CA_BUNDLE": "",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
	return b
}

func (b *fakeBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	b.mu.Lock()
	defer b.mu.Unlock()
	fail := func(status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
	key, ours := strings.CutPrefix(r.URL.Path, "/bkt")
	key = strings.TrimPrefix(key, "/")
	status, code, stores := 0, "", false
	if r.Method == http.MethodPut && b.onPut != nil {
		status, code, stores = b.onPut(key)
	}
	_, has := b.bodies[key]
	switch {
	case !ours:
		fail(404, "NoSuchBucket")
	case b.lacksConditionalPut && r.Header.Get("If-None-Match") != "":
		fail(501, "NotImplemented")
	case r.Method == http.MethodPut && has && r.Header.Get("If-None-Match") == "*":
		fail(412, "PreconditionFailed")
	case r.Method == http.MethodPut:
		if status == 0 || stores {
			b.bodies[key], b.headers[key] = string(body), r.Header
		}
		if status != 0 {
			fail(status, code)
		}
	case key == "":
		fmt.Fprint(w, "<ListBucketResult>")
		for _, key := range slices.Sorted(maps.Keys(b.bodies)) {
			if strings.HasPrefix(key, r.FormValue("prefix")) && key > r.FormValue("start-after") {
				fmt.Fprint(w, "<Contents><Key>")
				_ = xml.EscapeText(w, []byte(key))
				fmt.Fprintf(w, "</Key><Size>%d</Size></Contents>", len(b.bodies[key]))
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case has:
		for name, values := range b.headers[key] {
			if strings.HasPrefix(name, "X-Amz-Meta-") {
				w.Header()[name] = values
			}
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		fmt.Fprint(w, b.bodies[key])
	default:
		fail(404, "NoSuchKey")
	}
}

func (b *fakeBucket) expectObjects(t *testing.T, want map[string]string) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !maps.Equal(b.bodies, want) {
		t.Errorf("the bucket has %q, want %q", b.bodies, want)
	}
}

func openSink(t *testing.T, cfg SinkConfig) stream.Sink {
	t.Helper()
	s, err := NewSink(cfg)
	if err == nil {
		t.Cleanup(func() { s.Close() })
		_, err = s.Load(t.Context(), 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// writeAndFlush writes text as one record, and flushes. The text also serves as the Write's update of the dedup set.
func writeAndFlush(t *testing.T, s stream.Sink, text string, all bool) (remaining int, err error) {
	t.Helper()
	if err := s.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(text)}}}, stream.Seen{Source: 1, Bytes: []byte(text)}); err != nil {
		t.Fatal(err)
	}
	return s.(stream.BufferedSink).Flush(t.Context(), all)
}

func gunzip(t *testing.T, compressed string) string {
	t.Helper()
	z, err := gzip.NewReader(strings.NewReader(compressed))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestSinkRotatesObjectsBySize(t *testing.T) {
	b := newFakeBucket(t)
	b.bodies["o/00000007"] = "of another run"
	s := openSink(t, SinkConfig{Address: "s3://bkt/o/{n}", Size: 10, Header: "h"})
	for _, step := range []struct {
		text string
		all  bool
		left int
	}{{"aa", false, 1}, {"bb", false, 2}, {"c\ndd\nlonger than all\ne", false, 1}, {"f", true, 0}} {
		if left, err := writeAndFlush(t, s, step.text, step.all); err != nil || left != step.left {
			t.Fatalf("after %q, %d Writes are left (%v), want %d", step.text, left, err, step.left)
		}
	}
	b.expectObjects(t, map[string]string{
		"o/00000007": "of another run", "o/00000008": "h\naa\nbb\nc\n", "o/00000009": "h\ndd\n", "o/00000010": "h\nlonger than all\n", "o/00000011": "h\ne\nf\n",
	})
}

func TestSinkCompresses(t *testing.T) {
	b := newFakeBucket(t)
	s := openSink(t, SinkConfig{Address: "s3://bkt/{n}.gz", Size: 2000})
	var want, got strings.Builder
	for i := range 3000 {
		fmt.Fprintln(&want, i*i)
		if _, err := writeAndFlush(t, s, fmt.Sprint(i*i), i == 2999); err != nil {
			t.Fatal(err)
		}
	}
	for i, key := range slices.Sorted(maps.Keys(b.bodies)) {
		if size := len(b.bodies[key]); size > 2000 || size < 1500 && i < len(b.bodies)-1 {
			t.Errorf("%s has %d bytes, want nearly 2000", key, size)
		}
		got.WriteString(gunzip(t, b.bodies[key]))
	}
	if got.String() != want.String() {
		t.Error("the objects have other lines than were written")
	}
}

// However the first PUT fails, each line is stored once, and the object of another sink is not overwritten.
func TestSinkRecoversFromFailedPut(t *testing.T) {
	for what, test := range map[string]struct {
		status                int
		stores, otherSinkWins bool
		want                  map[string]string
	}{
		"the answer is lost":          {status: 500, stores: true, want: map[string]string{"00000001": "a\n"}},
		"the request is lost":         {status: 500, want: map[string]string{"00000001": "a\n"}},
		"another sink is first":       {otherSinkWins: true, want: map[string]string{"00000001": "other", "00000002": "a\n"}},
		"it is first, with no answer": {status: 500, otherSinkWins: true, want: map[string]string{"00000001": "other", "00000002": "a\n"}},
	} {
		t.Run(what, func(t *testing.T) {
			b := newFakeBucket(t)
			b.onPut = func(key string) (int, string, bool) {
				if b.onPut = nil; test.otherSinkWins {
					b.bodies[key] = "other"
				}
				return test.status, "InternalError", test.stores
			}
			s := openSink(t, SinkConfig{Address: "s3://bkt/{n}"})
			_, err := writeAndFlush(t, s, "a", true)
			if _, retry := stream.RetryAfter(err); retry {
				_, err = s.(stream.BufferedSink).Flush(t.Context(), true)
			}
			if err != nil {
				t.Fatal(err)
			}
			b.expectObjects(t, test.want)
		})
	}
}

func TestSinkWithoutConditionalUploads(t *testing.T) {
	b := newFakeBucket(t)
	b.lacksConditionalPut = true
	b.onPut = func(key string) (int, string, bool) {
		b.onPut = nil
		b.bodies[key] = "other"
		return 0, "", false
	}
	own, err := Driver{}.OpenSink(&s3config.SinkSettings{Address: "s3://bkt/{node}-{n}"}, connector.SinkEnv{Env: connector.Env{Node: "a"}, IsLongRunning: true})
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	if _, err := writeAndFlush(t, own, "1", true); err != nil {
		t.Fatal(err)
	}
	_, err = writeAndFlush(t, openSink(t, SinkConfig{Address: "s3://bkt/{n}"}), "2", true)
	if !IsPermanent(err) || !strings.Contains(err.Error(), "put {node} in the address") {
		t.Errorf("an address that nodes may share: %v", err)
	}
	b.expectObjects(t, map[string]string{"a-00000001": "other", "a-00000002": "1\n"})
}

// After a restart, a role recovers the dedup updates of the Writes that were completely stored, and no others.
func TestSinkRecoversDedupSet(t *testing.T) {
	newFakeBucket(t)
	cfg := SinkConfig{Address: "s3://bkt/{date}/{n}", Size: 4, Role: "p/out"}
	s := openSink(t, cfg)
	for _, text := range []string{"a", "b\nc"} {
		if _, err := writeAndFlush(t, s, text, false); err != nil {
			t.Fatal(err)
		}
	}
	for role, want := range map[string]string{"p/out": "a", "p/other": ""} {
		cfg.Role = role
		if got, err := openSink(t, cfg).Load(t.Context(), 1); err != nil || string(got) != want {
			t.Errorf("role %s loads %q (%v), want %q", role, got, err, want)
		}
	}
}

func TestSinkStoresRecordsAsObjects(t *testing.T) {
	b := newFakeBucket(t)
	named := func(dir, name, body string) []stream.Record {
		return []stream.Record{{Out: stream.Out{Body: []byte(body), Header: map[string]string{"dir": dir, "name": name}}}}
	}
	s := openSink(t, SinkConfig{Address: "s3://bkt/out/{dir}/{name}"})
	for _, rs := range [][]stream.Record{named(".", "empty", ""), named("a b", "{date}+%41?#ж.gz", "old"), named("a b", "{date}+%41?#ж.gz", "new")} {
		if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, rs := range [][]stream.Record{named("..", "x", ""), named(".", "\xff", ""), named(".", strings.Repeat("x", 1024), ""), {{}}} {
		if err := s.Write(t.Context(), rs, stream.Seen{}); !stream.IsPoison(err) {
			t.Errorf("%.40q: %v, want a Poison", rs[0].Header, err)
		}
	}
	b.expectObjects(t, map[string]string{"out/empty": "", "out/a b/{date}+%41?#ж.gz": "new"})

	s = openSink(t, SinkConfig{Address: "s3://bkt/{stem}.gz"})
	packed := textformat.FormatOf(".gz", "").CompressFile([]byte("text"))
	if err := s.Write(t.Context(), slices.Concat(named(".", "a.txt", "text"), named(".", "b.gz", string(packed))), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if gunzip(t, b.bodies["a.gz"]) != "text" || !bytes.Equal([]byte(b.bodies["b.gz"]), packed) {
		t.Errorf("the objects are not compressed once: %q", b.bodies)
	}
}

func TestSinkPermanentErrors(t *testing.T) {
	b := newFakeBucket(t)
	missing, _ := NewSink(SinkConfig{Address: "s3://nothing/{n}"})
	defer missing.Close()
	_, err := missing.Load(t.Context(), 1)
	errs := map[string]error{"there is no bucket nothing": err}
	for code, want := range map[string]string{"EntityTooLarge": "above the store's limit", "SignatureDoesNotMatch": "rejects the secret key"} {
		b.onPut = func(string) (int, string, bool) { return 400, code, false }
		_, errs[want] = writeAndFlush(t, openSink(t, SinkConfig{Address: "s3://bkt/{n}"}), "a", true)
	}
	for want, err := range errs {
		if stream.ExitCode(err) != 78 || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want exit code 78 and %q", err, want)
		}
	}
}
