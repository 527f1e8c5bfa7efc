package http

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"weir/internal/connector/text"
	"weir/stream"
)

func TestTokenAndTLS(t *testing.T) {
	certServer := httptest.NewTLSServer(nil) // supplies a certificate, and a client that trusts it
	defer certServer.Close()
	path := filepath.Join(t.TempDir(), "pair.pem")
	in := Listen{Listen: ":0", Token: "right", Cert: path, Key: path}
	if _, err := NewTap(in, text.Config{}); stream.ExitCode(err) != 78 {
		t.Errorf("without the file: %v", err)
	}
	key, keyErr := x509.MarshalPKCS8PrivateKey(certServer.TLS.Certificates[0].PrivateKey)
	pair := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certServer.Certificate().Raw})
	fileErr := os.WriteFile(path, append(pair, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600)
	tap, tapErr := NewTap(in, text.Config{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err := cmp.Or(keyErr, fileErr, tapErr, err); err != nil {
		t.Fatal(err)
	}
	r := tap.(*httpTap).serve(ln)
	defer r.Close()
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() { // ends after one record, or with the test
		out, at, _ := r.Next(t.Context())
		if string(out.Body) != "from bearer right" {
			t.Errorf("the tap has taken %q", out.Body)
		}
		r.Done(at, nil)
	})
	post := func(authorization string) int {
		req, _ := http.NewRequest(http.MethodPost, "https://"+ln.Addr().String(), strings.NewReader("from "+authorization))
		req.Header.Set("Authorization", authorization)
		resp, err := certServer.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	for _, wrong := range []string{"", "Bearer", "Bearer righ", "Bearer rights", "Basic right"} {
		if status := post(wrong); status != http.StatusUnauthorized {
			t.Fatalf("%q: status %d", wrong, status)
		}
	}
	status := http.StatusTooManyRequests
	for status == http.StatusTooManyRequests { // Retry until the reader is waiting in Next.
		status = post("bearer right")
	}
	if status != http.StatusOK {
		t.Errorf("with the token: status %d", status)
	}
}
