package s3

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/tier"
)

// newMockStore returns a Store whose settings point only to a local server with the handler h. variables are additional
// environment variables, as NAME=VALUE.
func newMockStore(t *testing.T, h http.HandlerFunc, variables ...string) *Store {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
			os.Unsetenv(name)
		}
	}
	for _, pair := range append([]string{
		"AWS_ENDPOINT_URL=SERVER", "AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=access", "AWS_SECRET_ACCESS_KEY=the-secret-key",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_EC2_METADATA_SERVICE_ENDPOINT=SERVER",
	}, variables...) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, strings.ReplaceAll(value, "SERVER", server.URL))
	}
	c, err := NewClient()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return NewStore(c, slog.New(slog.DiscardHandler))
}

func downloadAll(ctx context.Context, d filelist.Download) (text string, err error) {
	defer d.Close()
	for buf := make([]byte, 3); err == nil; {
		var n int
		n, err = d.Read(ctx, buf)
		text += string(buf[:n])
	}
	return text, err
}

// A download that breaks, stalls or gets a transient error resumes at the first missing byte, but only if the object
// still has the same version.
func TestDownloadResumes(t *testing.T) {
	tier.Slow(t)
	const text = "0123456789"
	for _, last := range []string{"v1", "v2"} {
		var requests atomic.Int32
		s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get("If-Match"); got != `"v1"` && r.Method == http.MethodGet {
				t.Errorf("If-Match: %s", got)
			}
			w.Header().Set("ETag", `"v1"`)
			switch n := requests.Add(1); n {
			case 1, 2: // These responses ignore the Range header.
				w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
				w.Header().Set("Content-Length", "10")
				_, _ = io.WriteString(w, text[:2*n])
				if w.(http.Flusher).Flush(); n == 2 {
					<-r.Context().Done()
				}
			case 3:
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				w.Header().Set("ETag", `"`+last+`"`)
				http.ServeContent(w, r, "", time.Now(), strings.NewReader(text))
			}
		})
		s.stallTimeout = 200 * time.Millisecond
		got, err := downloadAll(t.Context(), s.Open(filelist.Object{Path: "s3://bucket/a", Size: 10, Version: "v1"}, 0))
		if last == "v1" && (got != text || err != io.EOF) || last == "v2" && err != filelist.ErrReplaced || s.Away() != nil {
			t.Errorf("%s: read %q, error %v, away %v", last, got, err, s.Away())
		}
	}
}

// A listing that stalls resumes after its last key.
func TestListingResumes(t *testing.T) {
	var froze atomic.Bool
	s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
		key, more := "a+%2B%25", true
		if q := r.URL.Query(); q.Has("continuation-token") && !froze.Swap(true) {
			<-r.Context().Done()
			return
		} else if q.Has("continuation-token") || q.Get("start-after") == "a +%" {
			key, more = "b", false
		}
		fmt.Fprintf(w, `<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>%v</IsTruncated><NextContinuationToken>t</NextContinuationToken>
			<Contents><Key>%s</Key></Contents><CommonPrefixes><Prefix>z/</Prefix></CommonPrefixes></ListBucketResult>`, more, key)
	})
	s.stallTimeout = 200 * time.Millisecond
	var got []string
	err := s.List(t.Context(), "s3://bucket/", false, func(o filelist.Object) bool { got = append(got, o.Path); return true })
	if want := []string{"s3://bucket/a +%", "s3://bucket/b"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("listed %q, error %v; want %q", got, err, want)
	}
}

func TestPermanentErrorMessages(t *testing.T) {
	for _, tc := range []struct {
		status       int
		code, region string
		want         string
	}{
		{404, "NoSuchBucket", "", "there is no bucket bucket at 127.0.0.1:"},
		{403, "InvalidAccessKeyId", "", "does not know the access key: check AWS_ACCESS_KEY_ID"},
		{403, "SignatureDoesNotMatch", "", "rejects the secret key: check AWS_SECRET_ACCESS_KEY"},
		{400, "ExpiredToken", "", "check AWS_SESSION_TOKEN"},
		{403, "AccessDenied", "us-east-1", "access to s3://bucket/logs/ is denied"},
		{301, "PermanentRedirect", "eu-west-1", "does not serve bucket bucket in region eu-west-1: check AWS_REGION and AWS_ENDPOINT_URL"},
		{400, "AuthorizationHeaderMalformed", "", "in region us-east-1: check AWS_REGION"},
		{400, "Odd", "", "rejects the request for s3://bucket/logs/: It has *** in it (Odd)"},
	} {
		s := newMockStore(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("x-amz-bucket-region", tc.region)
			w.WriteHeader(tc.status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>It has\nthe-secret-key in it.</Message></Error>", tc.code)
		})
		if err := s.List(t.Context(), "s3://bucket/logs/", true, nil); !IsPermanent(err) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.code, err, tc.want)
		}
	}
}

func TestStoreWithTLS(t *testing.T) {
	handler := func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>")
	}
	secure, plain := httptest.NewUnstartedServer(http.HandlerFunc(handler)), httptest.NewServer(http.HandlerFunc(handler))
	secure.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	secure.StartTLS()
	defer secure.Close()
	defer plain.Close()
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, variables := range map[string][]string{
		"s3://bucket/a":                       {"AWS_ENDPOINT_URL=" + secure.URL, "AWS_CA_BUNDLE=" + bundle},
		"name its authority in AWS_CA_BUNDLE": {"AWS_ENDPOINT_URL=" + secure.URL},
		"does not speak TLS":                  {"AWS_ENDPOINT_URL=https://" + plain.Listener.Addr().String()},
	} {
		var got string
		err := newMockStore(t, nil, variables...).List(t.Context(), "s3://bucket/", true, func(o filelist.Object) bool { got = o.Path; return true })
		if IsPermanent(err) {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %q and the error %v, want %q", got, err, want)
		}
	}
}

func TestCredentials(t *testing.T) {
	config := filepath.Join(t.TempDir(), "config")
	text := "[profile work]\nregion = eu-north-1\naws_access_key_id = of-file\naws_secret_access_key = secret\n"
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	none := []string{"AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=", "AWS_REGION=us-east-1"}
	for want, variables := range map[string][]string{
		"access us-east-1":     nil,
		"access eu-north-1":    {"AWS_CONFIG_FILE=" + config, "AWS_PROFILE=work", "AWS_REGION="},
		"of-file us-east-1":    append(none, "AWS_CONFIG_FILE="+config, "AWS_PROFILE=work"),
		"of-machine us-east-1": append(none, "AWS_EC2_METADATA_DISABLED="),
		"nobody":               none,
	} {
		s := newMockStore(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "/role"):
				fmt.Fprint(w, `{"Code": "Success", "AccessKeyId": "of-machine", "SecretAccessKey": "secret", "Expiration": "2999-01-01T00:00:00Z"}`)
			case strings.HasPrefix(r.URL.Path, "/latest/"):
				w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
				fmt.Fprint(w, "role")
			default:
				signer := "nobody"
				if _, scope, signed := strings.Cut(r.Header.Get("Authorization"), "Credential="); signed {
					parts := strings.Split(scope, "/")
					signer = parts[0] + " " + parts[2]
				}
				fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%s</Key></Contents></ListBucketResult>", signer)
			}
		}, variables...)
		var got string
		err := s.List(t.Context(), "s3://bucket/", true, func(o filelist.Object) bool { got = o.Path; return true })
		if err != nil || got != "s3://bucket/"+want {
			t.Errorf("signed as %s, error %v; want %s", got, err, want)
		}
	}
}

func TestUnavailableStoreIsRetriedUntilCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var s *Store
	ready := make(chan struct{})
	s = newMockStore(t, func(w http.ResponseWriter, _ *http.Request) {
		if <-ready; s.Away() != nil {
			cancel()
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	close(ready)
	if _, err := s.Stat(ctx, "s3://bucket/a"); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
}
