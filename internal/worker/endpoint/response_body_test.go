package endpoint

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"weir/internal/base/jsonl"
	"weir/stream"
)

func readDecoded(encoding string, body []byte) (string, error) {
	resp := &http.Response{Header: http.Header{"Content-Encoding": {encoding}}, Body: io.NopCloser(bytes.NewReader(body))}
	decodeBody(resp)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}

func TestDecodeBody(t *testing.T) {
	text := strings.Repeat("a response ", 100)
	for name, newWriter := range map[string]func(io.Writer) io.WriteCloser{
		"GZip":        func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) },
		"deflate":     func(w io.Writer) io.WriteCloser { return zlib.NewWriter(w) },
		"deflate raw": func(w io.Writer) io.WriteCloser { z, _ := flate.NewWriter(w, 1); return z },
		"zstd":        func(w io.Writer) io.WriteCloser { z, _ := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1)); return z },
	} {
		var body bytes.Buffer
		w := newWriter(&body)
		_, _ = io.WriteString(w, text)
		_ = w.Close()
		encoding := strings.Fields(name)[0]
		if got, err := readDecoded(encoding, body.Bytes()); got != text || err != nil {
			t.Errorf("%s: got %.20q, %v", name, got, err)
		}
		if _, err := readDecoded(encoding, body.Bytes()[:body.Len()/2]); err == nil {
			t.Errorf("%s: half a body gave no error", name)
		}
		if got, err := readDecoded(encoding, nil); got != "" || err != nil {
			t.Errorf("%s: an empty body gave %q, %v", name, got, err)
		}
	}
	if _, err := readDecoded("br", []byte("x")); err == nil || stream.ExitCode(err) != 0 {
		t.Errorf("an unsupported compression gave %v, want a failed attempt", err)
	}
	for _, label := range []string{"UTF-8", "none", "identity", "binary, utf-8"} {
		if got, err := readDecoded(label, []byte("x")); string(got) != "x" || err != nil {
			t.Errorf("the label %s gave %q, %v", label, got, err)
		}
	}
}

func TestIsBlankJSON(t *testing.T) {
	for _, c := range []struct {
		method      string
		status      int
		contentType string
		body        string
		want        bool
	}{
		{"POST", 200, "application/json", "\n\n", true},
		{"POST", 200, "Application/JSON; charset", "", true},
		{"POST", 201, "application/ld+json", " ", true},
		{"POST", 200, "application/json", "{}", false},
		{"POST", 200, "application/x-ndjson", "", false},
		{"POST", 200, "", "\n", false},
		{"POST", 204, "application/json", "", false},
		{"HEAD", 200, "application/json", "", false},
	} {
		resp := &http.Response{StatusCode: c.status, Header: http.Header{"Content-Type": {c.contentType}}, Request: &http.Request{Method: c.method}}
		if got := isBlankJSON(resp, []byte(c.body)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// flattenCases maps a response to its flattened form, or to "" if it stays unchanged.
var flattenCases = map[string]string{
	"{\r\n  \"a\": \"x y\",\r\n  \"b\": 0.10\r\n}\r\n": `{"a":"x y","b":0.10}`,
	"{\"a\":{}\n,\"b\":1}":                             `{"a":{},"b":1}`,
	"[\n1\n]\n{\n}":                                    "[1]\n{}",
	"\n\n{\"a\": 1}":                                   `{"a": 1}`,
	"{\"a\": 1}\n":                                     "",
	"{\"a\": 1}\n\n{\"a\": 2}\n":                       "",
	"[INFO] a\n[INFO] b":                               "",
	"{\n  \"a\":":                                      "",
	"1\n\n":                                            "",
}

func TestFlattenJSON(t *testing.T) {
	for response, want := range flattenCases {
		if got := string(FlattenJSON([]byte(response), true)); got != want && (want != "" || got != response) {
			t.Errorf("%q: got %q, want %q", response, got, want)
		}
	}
	if got := string(FlattenJSON([]byte("\n{}"), false)); got != "\n{}" {
		t.Errorf("the responses to two lines became %q", got)
	}
}

// FlattenJSON never changes a value, or the number of values.
func FuzzFlattenJSON(f *testing.F) {
	for response := range flattenCases {
		f.Add([]byte(response))
	}
	f.Fuzz(func(t *testing.T, response []byte) {
		flat := FlattenJSON(response, true)
		before, isJSON := jsonl.Values(response)
		after, _ := jsonl.Values(flat)
		isSame := func(a, b []byte) bool { return bytes.Equal(a, b) || bytes.Equal(jsonl.ToSingleLine(a), b) }
		if !isJSON && !bytes.Equal(flat, response) || !slices.EqualFunc(before, after, isSame) {
			t.Errorf("%q became %q", response, flat)
		}
	})
}
