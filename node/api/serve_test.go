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

// leftClient is the connection of a client that has given up. It records the statuses that are set.
type leftClient struct {
	*httptest.ResponseRecorder
	statuses []int
}

func (c *leftClient) WriteHeader(status int)    { c.statuses = append(c.statuses, status) }
func (c *leftClient) Write([]byte) (int, error) { return 0, http.ErrAbortHandler }

// net/http logs a second status as an error of the server.
func TestAClientThatGivesUpGetsOneStatus(t *testing.T) {
	mux := http.NewServeMux()
	huma.Get(humago.New(mux, huma.DefaultConfig("test", "1")), "/slow", func(context.Context, *struct{}) (*struct{ Body string }, error) {
		return &struct{ Body string }{"late"}, nil
	})
	ctx, giveUp := context.WithCancel(t.Context())
	giveUp()
	client := &leftClient{ResponseRecorder: httptest.NewRecorder()}
	mux.ServeHTTP(slowWriter{ResponseWriter: client, rc: http.NewResponseController(client)}, httptest.NewRequestWithContext(ctx, "GET", "/slow", nil))
	if !slices.Equal(client.statuses, []int{http.StatusOK}) {
		t.Errorf("the statuses are %v", client.statuses)
	}
}
