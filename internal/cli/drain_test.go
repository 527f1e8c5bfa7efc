package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDrainReportsFailedHandover(t *testing.T) {
	for _, failure := range []string{"", "the letters stay"} {
		node := http.NewServeMux()
		node.HandleFunc("GET /v1/nodes/a/end", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "{}\n{\"failure\":%q}\n", failure) })
		node.HandleFunc("POST /v1/nodes/a/drain", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"node":"a"}`) })
		node.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"nodes":[]}`) })
		server := httptest.NewServer(node)
		defer server.Close()
		root := NewRootCommand(nil)
		root.SetArgs([]string{"drain", "a", "--addr", server.URL})
		root.SetErr(io.Discard)
		err := root.ExecuteContext(t.Context())
		if (err != nil) != (failure != "") || !strings.Contains(fmt.Sprint(err), failure) {
			t.Errorf("drain returns %v, want %q", err, failure)
		}
	}
}
