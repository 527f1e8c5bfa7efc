package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

// disconnectedClient is a ResponseWriter whose client has disconnected. It records the status codes that are written.
type disconnectedClient struct {
	*httptest.ResponseRecorder
	statuses []int
}

func (c *disconnectedClient) WriteHeader(status int)    { c.statuses = append(c.statuses, status) }
func (c *disconnectedClient) Write([]byte) (int, error) { return 0, http.ErrAbortHandler }

// net/http would log a second status code as a server error.
func TestDisconnectedClientGetsOneStatusCode(t *testing.T) {
	mux := http.NewServeMux()
	huma.Get(humago.New(mux, huma.DefaultConfig("test", "1")), "/slow", func(context.Context, *struct{}) (*struct{ Body string }, error) {
		return &struct{ Body string }{"late"}, nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	client := &disconnectedClient{ResponseRecorder: httptest.NewRecorder()}
	mux.ServeHTTP(deadlineWriter{ResponseWriter: client, rc: http.NewResponseController(client)}, httptest.NewRequestWithContext(ctx, "GET", "/slow", nil))
	if !slices.Equal(client.statuses, []int{http.StatusOK}) {
		t.Errorf("the statuses are %v", client.statuses)
	}
}
