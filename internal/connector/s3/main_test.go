package s3

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
)

// TestMain keeps all requests on this machine. The SDK has default hosts, and a request for one of them goes to a local
// proxy that rejects it.
func TestMain(m *testing.M) {
	proxy := httptest.NewServer(http.NotFoundHandler())
	defer proxy.Close()
	for name, value := range map[string]string{"HTTP_PROXY": proxy.URL, "HTTPS_PROXY": proxy.URL, "NO_PROXY": "127.0.0.1"} {
		os.Setenv(name, value)
	}
	m.Run()
}
