package tap

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/servertest"
	"weir/stream"
)

// origins are the headers of the next n records, each as "path:line", and the mark behind the last; all have the host.
func origins(t *testing.T, r stream.Reader, n int) (got []string, at stream.Position) {
	t.Helper()
	for range n {
		o, m, err := r.Next(t.Context())
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if o.Header[headerHost] != "h" || len(o.Header) != 3 {
			t.Errorf("%q has the headers %v", o.Body, o.Header)
		}
		got, at = append(got, o.Header[headerPath]+":"+o.Header[headerLine]), append(at[:0], m...)
	}
	return got, at
}

func TestOriginOfFiles(t *testing.T) {
	dir := t.TempDir()
	a, b := write(t, dir, "a.txt", "one\ntwo\n\nfour\n"), write(t, dir, "b.txt", "five\nsix\n")
	packed := write(t, dir, "c.gz", pack(t, ".gz", "seven\neight\n"))
	cfg := Config{Origin: &Origin{Host: "h"}}
	blocks := cfg
	blocks.Block = true
	for name, tt := range map[string]struct {
		tap  func() (stream.Tap, error)
		want string // names, and where the records begin
	}{
		"file":   {func() (stream.Tap, error) { return File(a, cfg) }, "a.txt:0 a.txt:4 a.txt:8 a.txt:9"},
		"packed": {func() (stream.Tap, error) { return File(packed, cfg) }, "c.gz:0 c.gz:6"},
		"block":  {func() (stream.Tap, error) { return File(a, blocks) }, "a.txt:0"},
		"glob":   {func() (stream.Tap, error) { return Glob([]string{dir + "/*.txt"}, cfg) }, "a.txt:0 a.txt:4 a.txt:8 a.txt:9 b.txt:0 b.txt:5"},
		"shared": {func() (stream.Tap, error) { c := cfg; c.Shared = true; return File(b, c) }, "b.txt:0 b.txt:5"},
		"follow": {func() (stream.Tap, error) { return Follow(b, cfg) }, "b.txt:0 b.txt:5"},
		"put": {func() (stream.Tap, error) {
			return Stdin(strings.NewReader("x\ny"), Config{Origin: &Origin{Host: "h", Path: dir + "/p"}})
		}, "p:0 p:2"},
	} {
		t.Run(name, func(t *testing.T) {
			tp, err := tt.tap()
			if err != nil {
				t.Fatal(err)
			}
			want := strings.Fields(tt.want)
			r, err := open(t, tp, nil)
			if err != nil {
				t.Fatal(err)
			}
			first, at := origins(t, r, 1)
			if s, ok := tp.(stream.ReplayableTap); ok && s.Replayable() { // the same from a mark
				if r, err = open(t, tp, at); err != nil {
					t.Fatal(err)
				}
			}
			rest, _ := origins(t, r, len(want)-1)
			if got := strings.ReplaceAll(strings.Join(append(first, rest...), " "), dir+"/", ""); got != tt.want {
				t.Errorf("the records are of %s, want %s", got, tt.want)
			}
		})
	}
}

func TestOriginOfRequests(t *testing.T) {
	tp, err := HTTP(HTTPListen{Listen: "127.0.0.1:0", Path: "/in"}, Config{Origin: &Origin{Host: "h"}})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := tp.(*httpTap).serve(ln)
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() { // ended by the answer, or Close
		resp, err := http.Post("http://"+ln.Addr().String()+"/in", "text/plain", strings.NewReader("a line"))
		if err == nil {
			resp.Body.Close()
		}
	}()
	o, m, err := r.Next(ctx)
	if want := map[string]string{"host": "127.0.0.1", "path": "/in"}; err != nil || !maps.Equal(o.Header, want) {
		t.Errorf("headers %v, %v, want %v", o.Header, err, want)
	}
	r.Done(m, nil)
}

func TestOriginOfEntries(t *testing.T) {
	tier.In(t, tier.E2E)
	server := servertest.Redis(t)
	do(t, servertest.RedisClient(t, server.URL()), "XADD s 1-7 body one")
	r := openRedis(t, RedisStream{URL: server.URL(), Stream: "s"}, Config{Origin: &Origin{Host: "h"}}, nil)
	o, _, err := r.Next(t.Context())
	if want := map[string]string{"host": server.Addr, "path": "s", "line": "1-7"}; err != nil || !maps.Equal(o.Header, want) {
		t.Errorf("headers %v, %v, want %v", o.Header, err, want)
	}
}
