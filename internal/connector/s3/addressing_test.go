package s3

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/record/fileref"
)

func TestAddressingStyleIn(t *testing.T) {
	for text, want := range map[string]string{
		"[profile p]\ns3 =\n  addressing_style = virtual\n":                            "virtual",
		"[ profile  p ] # mine\r\n s3=\r\n\r\n  a = 1\r\n  addressing_style=path ; ok": "path",
		"[profile other]\ns3 =\n  addressing_style = virtual\n[profile p]\n":           "",
		"[default]\ns3 =\n  addressing_style = virtual\n":                              "",
		"[profile p]\ns3 =\n  a = 1\nsts =\n  addressing_style = virtual\n":            "",
		"[profile p]\ns3 =\n#  addressing_style = virtual\n":                           "",
	} {
		if got := addressingStyleIn(text, "p"); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func FuzzAddressingStyleIn(f *testing.F) {
	f.Add("[default]\ns3 =\n  addressing_style = virtual\n")
	f.Fuzz(func(t *testing.T, text string) {
		if style := addressingStyleIn(text, "default"); !strings.Contains(text, style) {
			t.Errorf("got %q, which is not in the text", style)
		}
	})
}

func TestUsesPathStyle(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config")
	newMockStore(t, nil, "AWS_CONFIG_FILE="+path)
	for _, c := range []struct{ style, host, want string }{
		{"auto", "", "false <nil>"},
		{"auto", "minio:9000", "true <nil>"},
		{"path", "", "true <nil>"},
		{"virtual", "minio:9000", "false <nil>"},
		{"dns", "", `false addressing_style in profile default is "dns": use path, virtual or auto`},
	} {
		if err := os.WriteFile(path, []byte("[default]\ns3 =\n  addressing_style = "+c.style), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintln(usesPathStyle(c.host)); got != c.want+"\n" {
			t.Errorf("%s at %q: got %s, want %s", c.style, c.host, got, c.want)
		}
	}
}

func TestAcceptEncodingIsSentButNotSigned(t *testing.T) {
	s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept-Encoding") != "identity" || strings.Contains(r.Header.Get("Authorization"), "accept-encoding") {
			t.Errorf("got the headers %v, want an unsigned Accept-Encoding: identity", r.Header)
		}
		serveAccessKeyListing(w, r)
	})
	firstKey(t, s)
}

func TestAccessDeniedQuotesTheReason(t *testing.T) {
	const reason = "User: etl is not authorized to perform: kms:Decrypt"
	s := newMockStore(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>AccessDenied</Code><Message>%s</Message></Error>", reason)
	})
	if got := firstKey(t, s); !strings.Contains(got, reason) {
		t.Errorf("got %q, want it to quote %q", got, reason)
	}
}

func TestLoopbackIsNeverHandedOut(t *testing.T) {
	for endpoint, isLoopback := range map[string]bool{
		"http://127.0.0.2:9000": true, "http://[::1]:9000": true, "http://0.0.0.0:9000": true, "http://minio.localhost": true,
		"http://192.0.2.1:9000": false,
	} {
		s := newMockStore(t, nil, "AWS_ENDPOINT_URL="+endpoint)
		grant, err := s.SignObject(t.Context(), "s3://bucket/key", fileref.Ref{Version: "v1"}, false) // Signing sends no request.
		if err != nil || (grant.Request == nil) != isLoopback {
			t.Fatalf("%s: got %v and %v", endpoint, grant, err)
		}
		if !isLoopback && (grant.Request.Header.Get("If-Match") != `"v1"` || !strings.Contains(grant.Request.URL, "if-match")) {
			t.Errorf("the signature is not bound to the version: %s with %v", grant.Request.URL, grant.Request.Header)
		}
	}
}
