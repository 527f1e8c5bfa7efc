package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"weir/node/api"
)

func TestAwaitOtherJobs(t *testing.T) {
	for _, tt := range []struct {
		name    string
		polls   []map[string]int // the counts of each poll; the run is interrupted after the last
		evicted []api.Job
		want    string
	}{
		{"a failure leaves the history", []map[string]int{{"failed": 1, api.JobRunning: 1}, {}}, nil, "1 job failed: child"},
		{"a failure is in no poll", []map[string]int{{}}, []api.Job{
			{ID: "of-an-earlier-run", State: "failed", EndedMS: 4}, {ID: "own", State: "failed", EndedMS: 5}, {ID: "unseen", State: "failed", EndedMS: 6},
		}, "at least 1 job failed: unseen"},
		{"interrupted", []map[string]int{{"accepted": 2, api.JobRunning: 1}}, nil, "3 jobs had not finished"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var polls atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				list := api.Jobs{Jobs: []api.Job{{ID: "child", EndedMS: 6}}}
				if r.URL.Query().Get("evicted") == "true" {
					list.EvictedFailures = tt.evicted
				}
				if !r.URL.Query().Has("state") {
					n := int(polls.Add(1))
					if n > len(tt.polls) {
						interrupt()
						<-r.Context().Done()
						return
					}
					list.Counts = tt.polls[n-1]
				}
				w.Header().Set("Content-Type", "application/json")
				_ = json.NewEncoder(w).Encode(list)
			}))
			defer server.Close()
			err := awaitOtherJobs(ctx, &jobClient{addr: server.Listener.Addr().String()}, api.Job{ID: "own", Pipeline: "p", AcceptedMS: 5})
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}
