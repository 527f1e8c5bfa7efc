package largefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/record/fileref"
	"weir/stream"
	"weir/topology"
)

const testSignature = "the-signature"

// newStorePair returns two nodes in real time, and a request to a store.
func newStorePair(t *testing.T, store http.HandlerFunc) (*nodePair, SignedRequest) {
	server := httptest.NewServer(store)
	t.Cleanup(server.Close)
	p := &nodePair{t: t, dir: t.TempDir(), streamBytes: 1 << 30}
	p.owner, p.consumer = p.newScope("owner"), p.newScope("consumer")
	t.Cleanup(p.owner.Close)
	t.Cleanup(p.consumer.Close)
	return p, SignedRequest{Method: http.MethodGet, URL: server.URL + "/key?signature=" + testSignature}
}

func serveTestObject(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("ETag", `"v1"`)
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(testContent))
}

// addObject makes the owner a tap of one object, and returns the headers of its reference.
func (p *nodePair) addObject(get SignedRequest) map[string]string {
	p.owner.ServeInputs(Inputs{
		Contains: func(string) bool { return true },
		OpenObject: func(_ context.Context, _ string, _ fileref.Ref, from int64) io.ReadCloser {
			return io.NopCloser(strings.NewReader(testContent[from:]))
		},
		LoadObject: func(context.Context, string, int64) ([]byte, error) { return []byte(testContent), nil },
		SignObject: func(_ context.Context, _ string, _ fileref.Ref, isProbe bool) (Grant, error) {
			signed := get
			if isProbe {
				signed.Method = http.MethodHead
			}
			return Grant{Request: &signed}, nil
		},
	})
	return map[string]string{fileref.Header: p.owner.ObjectRef(int64(len(testContent)), "v1").String(), fileref.HeaderPath: "s3://bucket/key"}
}

// failFirstGet returns a store whose first GET is handled by fail.
func failFirstGet(fail http.HandlerFunc) http.HandlerFunc {
	var gets atomic.Int32
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && gets.Add(1) == 1 {
			fail(w, r)
		} else {
			serveTestObject(w, r)
		}
	}
}

func respondWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.String(), status) }
}

func TestDirectDownload(t *testing.T) {
	breakOff := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", `"v1"`)
		w.Header().Set("Content-Length", fmt.Sprint(len(testContent)))
		_, _ = io.WriteString(w, testContent[:1234])
	}
	ignoreIfMatch := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"v2"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(strings.Repeat("x", len(testContent))))
	}
	for name, c := range map[string]struct {
		onFirstGet, onAll http.HandlerFunc
		isRelayed         bool
		detour            string
	}{
		"plain":          {onAll: serveTestObject},
		"reset":          {onFirstGet: breakOff},
		"SlowDown":       {onFirstGet: respondWith(http.StatusServiceUnavailable)},
		"expired":        {onFirstGet: respondWith(http.StatusForbidden)},
		"changed":        {onFirstGet: respondWith(http.StatusPreconditionFailed), isRelayed: true},
		"no If-Match":    {onFirstGet: ignoreIfMatch, isRelayed: true},
		"another server": {onAll: ignoreIfMatch, isRelayed: true, detour: "another server"},
		"forbidden":      {onAll: respondWith(http.StatusForbidden), isRelayed: true, detour: "status 403"},
		"no response":    {onAll: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, isRelayed: true, detour: "no valid response"},
	} {
		for _, isSmall := range []bool{false, true} {
			store, requests := c.onAll, new(atomic.Int32)
			if store == nil {
				store = failFirstGet(c.onFirstGet)
			}
			p, get := newStorePair(t, func(w http.ResponseWriter, r *http.Request) { requests.Add(1); store(w, r) })
			header := p.addObject(get)
			for range 2 {
				if got := p.readObject(header, isSmall); got != testContent {
					t.Errorf("%s, small %t: got %.20q, want the object", name, isSmall, got)
				}
			}
			detours := strings.Join(p.consumer.Detours(), "")
			hasRightDetour := (detours == "") == (c.detour == "") && strings.Contains(detours, c.detour) && !strings.Contains(detours, testSignature)
			if isRelayed := p.sentBytes.Load() > 0; isRelayed != c.isRelayed || !hasRightDetour || c.detour != "" && requests.Load() != 1 {
				t.Errorf("%s, small %t: relayed %t after %d requests, with the detours %q", name, isSmall, isRelayed, requests.Load(), detours)
			}
		}
	}
}

type handlerFunc func(context.Context, *stream.Batch) error

func (f handlerFunc) Handle(ctx context.Context, b *stream.Batch) error { return f(ctx, b) }

// readObject returns what a role on the consumer gets for a reference.
func (p *nodePair) readObject(header map[string]string, isSmall bool) string {
	ctx, content := p.t.Context(), new(bytes.Buffer)
	if !isSmall {
		p.must(p.consumer.CopyTo(ctx, header, content))
		return content.String()
	}
	inputs, batch := p.consumer.NewSmallInputs(ctx, 1<<20), &stream.Batch{Records: []stream.Record{{Out: stream.Out{Header: header}}}}
	inputs.Announce(header)
	_, err := inputs.HandleLoaded(ctx, batch, handlerFunc(func(_ context.Context, b *stream.Batch) error {
		if content.Write(b.Records[0].Body); fileref.In(b.Records[0].Header) {
			return errors.New("the handler has got a reference")
		}
		return nil
	}))
	p.must(err)
	return content.String()
}

func TestDirectDownloadBeforeTheRosterHasTheTap(t *testing.T) {
	p, get := newStorePair(t, serveTestObject)
	p.consumer.service.cfg.Roster = func() []topology.NodeID { return nil }
	if got := p.readObject(p.addObject(get), true); got != testContent || p.sentBytes.Load() > 0 {
		t.Errorf("got %.20q, and the tap's node has sent %d bytes, want the object from the store", got, p.sentBytes.Load())
	}
}

func TestDirectUpload(t *testing.T) {
	for listedID, want := range map[string]error{"ours": nil, "another": ErrNoDirectUpload} {
		var puts atomic.Int32
		p, listing := newStorePair(t, func(w http.ResponseWriter, r *http.Request) {
			switch part, _ := io.ReadAll(r.Body); {
			case r.Method == http.MethodGet:
				fmt.Fprintf(w, "<ListPartsResult><UploadId>%s</UploadId></ListPartsResult>", listedID)
			case puts.Add(1) == 1:
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				w.Header().Set("ETag", string(part))
			}
		})
		ref, release := p.owner.HoldOutput([]byte(testContent))
		header, put := map[string]string{fileref.Header: ref.String()}, SignedRequest{Method: http.MethodPut, URL: listing.URL}
		upload := p.consumer.NewDirectUpload(header, "")
		if err := upload.Probe(t.Context(), "ours", func() (SignedRequest, error) { return listing, nil }); err != want {
			t.Fatalf("the store lists the upload %q: got %v, want %v", listedID, err, want)
		} else if err != nil {
			if p.consumer.NewDirectUpload(header, "") != nil || p.readObject(header, false) != testContent {
				t.Error("the sink does not fetch the file after the probe has failed")
			}
			continue
		}
		if etag, err := upload.UploadPart(t.Context(), put, 3, 4); etag != "3456" || p.sentBytes.Load() > 0 {
			t.Errorf("got the part %q and %v, want 3456", etag, err)
		}
		release()
		if _, err := upload.UploadPart(t.Context(), put, 0, 1); err != ErrNoDirectUpload {
			t.Errorf("after the ack: got %v, want %v", err, ErrNoDirectUpload)
		}
	}
}
