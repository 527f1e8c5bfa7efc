package s3

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
)

// serveAccessKeyListing responds to a listing with a single object, whose key is the access key that signed the
// request. It also acts as an STS endpoint that lets anyone assume a role.
func serveAccessKeyListing(w http.ResponseWriter, r *http.Request) {
	_, scope, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	accessKey, _, _ := strings.Cut(scope, "/")
	if r.Method == http.MethodPost {
		fmt.Fprintf(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>role-of-%s</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>t</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`, accessKey)
		return
	}
	fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%s</Key></Contents></ListBucketResult>", accessKey)
}

// firstKey returns the first key in the bucket, or the error message if the listing fails.
func firstKey(t *testing.T, s *Store) (key string) {
	if err := s.List(t.Context(), "s3://bucket/", true, func(o filelist.Object) bool { key = o.Path; return false }); err != nil {
		return err.Error()
	}
	return strings.TrimPrefix(key, "s3://bucket/")
}

func TestProfileCredentialSources(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(serveAccessKeyListing))
	defer server.Close()
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write("my keys", "#!/bin/sh\n"+`printf '{"Version": 1, "AccessKeyId": "%s", "SecretAccessKey": "s"}' "${1-plain}"`)
	const keys = "aws_access_key_id = file\naws_secret_access_key = s\n"
	for profile, want := range map[string]string{
		`credential_process = "DIR/my keys"`:          "plain",
		`credential_process = "DIR/my keys" a`:        "a",
		`credential_process = "DIR/my keys" "a b"`:    "a b",
		`credential_process = sh "DIR/my keys" "a b"`: "a b",
		"credential_process = echo the-secret":        "profile default gives no credentials: credential_process does not print them as JSON",
		"credential_process = false":                  "profile default gives no credentials: error in credential_process: exit status 1",

		"role_arn = arn:aws:iam::1:role/r\nsource_profile = base\n[profile base]\n" + keys:                            "role-of-file",
		"role_arn = arn:aws:iam::1:role/r\nsource_profile = base\n[profile base]\ncredential_process = 'DIR/my keys'": "role-of-plain",

		keys + "endpoint_url = " + other.URL + "\nservices = own\n[services own]\ns3 =\n  endpoint_url = " + server.URL: "file",
	} {
		write("config", "[default]\nendpoint_url = "+server.URL+"\n"+strings.ReplaceAll(profile, "DIR", dir)+"\n")
		s := newMockStore(t, nil, "AWS_CONFIG_FILE="+dir+"/config", "AWS_ENDPOINT_URL=", "AWS_ENDPOINT_URL_S3=", "AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=")
		if got := firstKey(t, s); got != want {
			t.Errorf("%s: got %q, want %q", profile, got, want)
		}
	}
}

func TestClientFollowsBucketRegion(t *testing.T) {
	for _, namedIn := range []string{"header", "body", http.MethodHead} {
		for _, region := range []string{"", "us-west-2"} {
			s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/") {
					serveAccessKeyListing(w, r)
					return
				}
				if namedIn == "header" || namedIn == r.Method {
					w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
				}
				w.WriteHeader(http.StatusMovedPermanently)
				if namedIn == "body" {
					fmt.Fprint(w, "<Error><Region>eu-west-1</Region></Error>")
				}
			}, "AWS_REGION="+region)
			if got := firstKey(t, s); got != "access" {
				t.Errorf("named in %s, instead of %q: %s", namedIn, region, got)
			}
		}
	}
}

func TestUnreachableStore(t *testing.T) {
	closed := httptest.NewServer(nil)
	s := newMockStore(t, nil, "AWS_ENDPOINT_URL="+closed.URL)
	closed.Close()
	_, err := Bucket{Client: s.client, Name: "bucket"}.GetMetadata(t.Context(), "a")
	if want := "the object store at " + closed.Listener.Addr().String() + " does not respond: connection refused"; IsPermanent(err) || fmt.Sprint(err) != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

// readWithFaultyObject runs a tap over the two objects "a" and "b". The listing reports listedSize for "a", and serveA
// handles its downloads. It returns the text that was read, and the number of unreadable objects.
func readWithFaultyObject(t *testing.T, cfg text.Config, listedSize int, serveA http.HandlerFunc) (all string, unreadable int) {
	s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/bucket/a":
			serveA(w, r)
		case "/bucket/b":
			fmt.Fprint(w, "b")
		default:
			fmt.Fprintf(w, `<ListBucketResult><Contents><Key>a</Key><Size>%d</Size><ETag>"v"</ETag></Contents>
				<Contents><Key>b</Key><Size>1</Size></Contents></ListBucketResult>`, listedSize)
		}
	})
	s.stallTimeout = 500 * time.Millisecond
	const pattern = "s3://bucket/*"
	tap := taptest.Must(read.NewObjectsTap(s, []string{pattern}, cfg))
	r := taptest.Must(tap.Open(t.Context(), pattern, nil))
	defer r.Close()
	for {
		out, _, err := r.Next(t.Context())
		if err == io.EOF {
			unreadable, _ = connector.TapCapabilitiesOf(tap).Unreadable(pattern)
			return all, unreadable
		} else if err != nil {
			t.Fatal(err)
		}
		all += string(out.Body) + "\n"
	}
}

func TestResponseDeterminesObjectSize(t *testing.T) {
	tier.Slow(t)
	content := strings.Repeat("a line\n", 1000) + "end"
	for _, cfg := range []text.Config{{Block: true}, {Files: true}} {
		for _, listed := range []int{0, 600, len(content), 2 * len(content)} {
			for _, framing := range []string{"length", "chunked", "identity"} {
				var broke atomic.Bool
				got, _ := readWithFaultyObject(t, cfg, listed, func(w http.ResponseWriter, _ *http.Request) {
					w.Header().Set("ETag", `W/"v"`)
					w.Header().Set("Expires", "0")
					if framing == "length" {
						w.Header().Set("Content-Length", fmt.Sprint(len(content)))
					} else {
						w.Header().Set("Transfer-Encoding", framing)
					}
					fmt.Fprint(w, content[:1000])
					if !broke.Swap(true) {
						w.(http.Flusher).Flush()
						panic(http.ErrAbortHandler)
					}
					fmt.Fprint(w, content[1000:])
				})
				if want := content + "\nb\n"; got != want {
					t.Errorf("whole files %v, listed with %d bytes, %s: read %d bytes, want %d", cfg.Files, listed, framing, len(got), len(want))
				}
			}
		}
	}
}

func TestUnreadableObjectIsSkipped(t *testing.T) {
	tier.Slow(t)
	for code, status := range map[string]int{"KMS.DisabledException": 400, "InvalidObjectState": 403, "NoSuchKey": 404, "": 451, "InternalError": 500} {
		got, unreadable := readWithFaultyObject(t, text.Config{}, 1, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
		})
		if got != "b\n" || unreadable != 1 {
			t.Errorf("status %d: read %q, and %d objects are reported", status, got, unreadable)
		}
	}
}
