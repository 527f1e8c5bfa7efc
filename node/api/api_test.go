package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"weir/internal/tier"
)

func TestMain(m *testing.M) {
	tier.UseShortTempDir()
	goleak.VerifyTestMain(m)
}

// fixedSource is a Source that always returns the same result.
type fixedSource struct {
	status Status
	err    error
}

func (s fixedSource) Status(context.Context) (Status, error) { return s.status, s.err }

// serveSource serves the built-in routes for src on l until the test ends.
func serveSource(t *testing.T, l net.Listener, src Source) {
	t.Helper()
	serveTable(t, l, Config{Source: src}, func(*Table) {})
}

func listenTCP(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// socketPath returns a path that is short enough for a Unix socket, however long the test's name is.
func socketPath(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "weir-api")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "run", "n1.sock")
}

func TestStatusOverSocketAndTCP(t *testing.T) {
	want := Status{Cluster: "3f2a", Epoch: 17, Quorum: true, Nodes: []Node{{ID: "n1", PID: 42}}}
	sock := socketPath(t)
	ul, err := Listen(sock)
	if err != nil {
		t.Fatal(err)
	}
	tl := listenTCP(t)
	serveSource(t, ul, fixedSource{status: want})
	serveSource(t, tl, fixedSource{status: want})
	for _, addr := range []string{"unix:" + sock, "http://" + tl.Addr().String(), tl.Addr().String()} {
		got, err := Get(t.Context(), addr)
		if err != nil {
			t.Errorf("Get(%s): %v", addr, err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("Get(%s) (-want +got):\n%s", addr, diff)
		}
	}
}

// shutdownSource is a Source that reports epoch 1 before stopped is closed, and epoch 2 afterwards. It fails if it is
// called with a context that is done.
type shutdownSource struct{ stopped chan struct{} }

func (s shutdownSource) Status(ctx context.Context) (Status, error) {
	select {
	case <-s.stopped:
		return Status{Epoch: 2}, ctx.Err()
	default:
		return Status{Epoch: 1}, ctx.Err()
	}
}

// Clients of AtEnd receive the status from after the shutdown has started, and the server waits until it is sent.
func TestAtEndReturnsFinalStatus(t *testing.T) {
	sock := socketPath(t)
	l, err := Listen(sock)
	if err != nil {
		t.Fatal(err)
	}
	src := shutdownSource{make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	served := make(chan error, 1)
	go func() { served <- Serve(ctx, l, NewTable(ctx, Config{Source: src})) }()

	clientCtx, disconnect := context.WithCancel(t.Context())
	if _, err := AtEnd(clientCtx, "unix:"+sock); err != nil {
		t.Fatal(err)
	}
	disconnect() // a client that disconnects must not hold on to anything
	waits := make([]func() (Status, error), maxExitWaiters-1)
	for i := range waits {
		if waits[i], err = AtEnd(t.Context(), "unix:"+sock); err != nil {
			t.Fatal(err)
		}
	}
	if st, err := Get(t.Context(), "unix:"+sock); st.Epoch != 1 || err != nil {
		t.Errorf("meanwhile epoch %d, %v", st.Epoch, err)
	}
	close(src.stopped)
	cancel()
	for _, wait := range waits {
		if st, err := wait(); st.Epoch != 2 || err != nil {
			t.Errorf("at the end epoch %d, %v; want 2", st.Epoch, err)
		}
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
	if _, err := AtEnd(t.Context(), "unix:"+sock); err == nil {
		t.Error("a node that has ended took a question")
	}
}

func TestAtEndLimitsWaiters(t *testing.T) {
	addr := serveOnSocket(t, func(*Table) {})
	for range maxExitWaiters {
		if _, err := AtEnd(t.Context(), addr); err != nil { // the request stays open until the test ends
			t.Fatal(err)
		}
	}
	if _, err := AtEnd(t.Context(), addr); err == nil || !strings.Contains(err.Error(), "16 other clients are already waiting") {
		t.Errorf("one more: %v", err)
	}
}

func TestBadHostsMethodsAndPathsAreRejected(t *testing.T) {
	l := listenTCP(t)
	serveSource(t, l, fixedSource{})
	_, port, _ := net.SplitHostPort(l.Addr().String())
	tests := []struct {
		method, path, host string
		want               int
	}{
		{"GET", "/livez", "127.0.0.1:" + port, 200},
		{"GET", "/livez", "localhost", 200},
		{"GET", "/livez", "[::1]:" + port, 200},
		{"HEAD", "/livez", "127.0.0.1", 200},
		{"GET", "/v1/status", "localhost:1", 200},
		{"GET", "/v1/status?at=start", "localhost", 422},
		{"GET", "/livez", "evil.example", 421},
		{"GET", "/v1/status", "evil.example:" + port, 421},
		{"GET", "/livez", "127.0.0.1.evil.example", 421},
		{"GET", "/livez", "10.0.0.1", 421},
		{"POST", "/v1/status", "127.0.0.1", 401},
		{"DELETE", "/livez", "127.0.0.1", 401},
		{"OPTIONS", "/livez", "127.0.0.1", 401},
		{"GET", "/", "127.0.0.1", 404},
		{"GET", "/../../etc/passwd", "127.0.0.1", 404},
		{"GET", "/v1/status/%2e%2e/x", "127.0.0.1", 404},
	}
	for _, tt := range tests {
		t.Run(fmt.Sprintf("%s %s %s", tt.method, tt.host, tt.path), func(t *testing.T) {
			// An HTTP client would normalize the path, so write the raw request as an attacker would.
			c, err := net.Dial("tcp", l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			fmt.Fprintf(c, "%s %s HTTP/1.0\r\nHost: %s\r\n\r\n", tt.method, tt.path, tt.host)
			resp, err := io.ReadAll(c)
			if err != nil {
				t.Fatal(err)
			}
			line, _, _ := strings.Cut(string(resp), "\r\n")
			code, redirected := strings.Fields(line)[1], strings.Contains(string(resp), "Location: ")
			if redirected && tt.want == 404 {
				return // the mux redirected to the normalized path, which does not exist
			}
			if code != fmt.Sprint(tt.want) {
				t.Errorf("answered %q, want %d", line, tt.want)
			}
		})
	}
}

func TestOversizedHeaderIsRejected(t *testing.T) {
	tier.Slow(t)
	l := listenTCP(t)
	serveSource(t, l, fixedSource{})
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// The server may close the connection during the write, so ignore write errors and check only the response.
	fmt.Fprintf(c, "GET /livez HTTP/1.1\r\nHost: localhost\r\nX: %s\r\n\r\n", strings.Repeat("x", 2*maxHeaderBytes))
	b := make([]byte, 12)
	if _, err := io.ReadFull(c, b); err != nil || string(b) != "HTTP/1.1 431" {
		t.Errorf("answered %q, %v; want HTTP/1.1 431", b, err)
	}
}

func TestGetReturnsSourceError(t *testing.T) {
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	serveSource(t, l, fixedSource{err: errors.New("the node is stopping")})
	_, err = Get(t.Context(), "unix:"+path)
	if err == nil || !strings.Contains(err.Error(), "the node is stopping") {
		t.Errorf("Get: %v", err)
	}
}

func TestGetUnreachableOrInvalidAddress(t *testing.T) {
	l := listenTCP(t)
	l.Close()
	for _, addr := range []string{"http://" + l.Addr().String(), l.Addr().String(), "unix:" + socketPath(t)} {
		_, err := Get(t.Context(), addr)
		var ue *UnreachableError
		if !errors.As(err, &ue) || ue.Addr != addr {
			t.Errorf("Get(%s): %v, want an UnreachableError", addr, err)
		}
	}
	for _, addr := range []string{"", "unix:", "n1", "n1:", "ftp://127.0.0.1", "http://", "http://h/?query"} {
		if _, err := Get(t.Context(), addr); !errors.Is(err, ErrAddress) {
			t.Errorf("Get(%q): %v", addr, err)
		}
	}
}

func TestClientRejectsForeignServers(t *testing.T) {
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<html>hello</html>")
	}))
	defer page.Close()
	if _, err := Get(t.Context(), page.URL); err == nil || !strings.Contains(err.Error(), "not a weir node's response") {
		t.Errorf("Get: %v", err)
	}
	endless := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for zeros := make([]byte, 1<<20); ; {
			if _, err := w.Write(zeros); err != nil {
				return
			}
		}
	}))
	defer endless.Close()
	// Use Do for its longer timeout. With the race detector, a busy machine cannot read this much within statusTimeout.
	if err := Do(t.Context(), endless.URL, "GET /v1/status", nil, nil); err == nil || !strings.Contains(err.Error(), "longer than 86 MiB") {
		t.Errorf("an endless answer: %v", err)
	}
}

func TestListenCreatesPrivateSocket(t *testing.T) {
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	for p, want := range map[string]os.FileMode{path: 0o600, filepath.Dir(path): 0o700} {
		fi, err := os.Stat(p)
		if err != nil {
			t.Fatal(err)
		}
		if got := fi.Mode().Perm(); got != want {
			t.Errorf("%s has mode %04o, want %04o", p, got, want)
		}
	}
	if _, err := Listen(path); !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "in use by another node") {
		t.Errorf("a second Listen: %v", err)
	}

	l.(*net.UnixListener).SetUnlinkOnClose(false) // leave the socket behind, as a killed node would
	l.Close()
	l, err = Listen(path)
	if err != nil {
		t.Fatalf("Listen over a stale socket: %v", err)
	}
	l.Close()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket outlived its listener: %v", err)
	}
}

func TestListenRejectsUnsafePaths(t *testing.T) {
	dir := filepath.Dir(socketPath(t))
	open := filepath.Join(dir, "open")
	if err := os.MkdirAll(open, 0o755); err != nil {
		t.Fatal(err)
	}
	private := filepath.Join(dir, "shut")
	if err := os.Mkdir(private, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(private, "file.sock"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(private, filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		filepath.Join(open, "n.sock"):                 "is accessible to other users (mode 0755)",
		filepath.Join(private, "file.sock"):           "is not a socket",
		filepath.Join(private, "file.sock", "n.sock"): "not a directory",
		filepath.Join(dir, "link", "n.sock"):          "is not a directory",
		filepath.Join(dir, strings.Repeat("x", 2000)): "a Unix socket is 107",
	} {
		if l, err := Listen(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Listen(%.60s): %v, %v; want %q", path, l, err, want)
		}
	}
}

func TestSocketsListsLiveAndRemovesStale(t *testing.T) {
	run := filepath.Dir(filepath.Dir(socketPath(t)))
	t.Setenv("XDG_RUNTIME_DIR", run)
	if got, err := Sockets(); len(got) != 0 || err != nil {
		t.Errorf("Sockets() with no folder = %v, %v", got, err)
	}
	for _, name := range []string{"b.sock", "a.sock"} {
		l, err := Listen(filepath.Join(Dir(), name))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
	}
	// Simulate the sockets of killed nodes. An old one must be deleted. A new one must stay, since it may be about to
	// open.
	for _, name := range []string{"killed.sock", "new.sock"} {
		l, err := Listen(filepath.Join(Dir(), name))
		if err != nil {
			t.Fatal(err)
		}
		l.(*net.UnixListener).SetUnlinkOnClose(false)
		l.Close()
	}
	old := time.Now().Add(-2 * staleSocketTimeout)
	if err := os.Chtimes(filepath.Join(Dir(), "killed.sock"), old, old); err != nil {
		t.Fatal(err)
	}
	young := time.Now().Add(time.Hour) // counts as new, however long the test takes
	if err := os.Chtimes(filepath.Join(Dir(), "new.sock"), young, young); err != nil {
		t.Fatal(err)
	}
	regular := filepath.Join(Dir(), "mine.sock")
	if err := os.WriteFile(regular, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(regular, old, old); err != nil {
		t.Fatal(err)
	}
	got, err := Sockets()
	want := []string{filepath.Join(run, "weir", "a.sock"), filepath.Join(run, "weir", "b.sock")}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("Sockets() (-want +got), %v:\n%s", err, diff)
	}
	for name, wantExists := range map[string]bool{"killed.sock": false, "new.sock": true, "mine.sock": true} {
		if _, err := os.Lstat(filepath.Join(Dir(), name)); (err == nil) != wantExists {
			t.Errorf("%s: %v, want it there: %t", name, err, wantExists)
		}
	}
	t.Setenv("XDG_RUNTIME_DIR", "")
	if d := Dir(); !strings.HasPrefix(d, os.TempDir()) {
		t.Errorf("Dir() without XDG_RUNTIME_DIR = %s", d)
	}
}
