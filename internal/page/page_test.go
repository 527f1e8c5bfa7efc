package page

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"weir/topology"
)

// maxPageBytes limits the total size of the page's files, so that it loads quickly over a slow connection.
const maxPageBytes = 170_000

func TestPageFitsSizeLimit(t *testing.T) {
	total := 0
	err := fs.WalkDir(embeddedFiles, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := embeddedFiles.ReadFile(path)
		total += len(text)
		return err
	})
	if err != nil || total > maxPageBytes {
		t.Errorf("the page has %d bytes, at most %d are allowed: %v", total, maxPageBytes, err)
	}
}

func TestHandler(t *testing.T) {
	h := Handler(func(pipeline string) (topology.Graph, bool) {
		g, err := topology.Parse("a -> b")
		return g, err == nil && pipeline == "p"
	})
	for path, want := range map[string]string{
		"/":             `<script type="module" src="page/app.js">`,
		"/page/app.js":  "import",
		"/page/graph/p": `"boxes":[{"name":"a"`,
		"/page/graph/q": "404",
		"/page/none":    "404",
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if got := w.Body.String(); !strings.Contains(got, want) {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
		if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s has the policy %q", path, policy)
		}
	}
}
