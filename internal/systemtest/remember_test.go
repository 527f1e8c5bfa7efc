package systemtest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"weir/internal/run/session"
	"weir/internal/tier"
	"weir/node/api"
)

// A countingService responds to each request with a new number. Requests beyond a limit hang until their clients
// disconnect.
type countingService struct {
	mu           sync.Mutex
	calls, limit int // a limit of 0 means none
}

func (s *countingService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // The server notices a disconnect only after the body is read.
	s.mu.Lock()
	s.calls++
	number, held := s.calls, s.limit > 0 && s.calls > s.limit
	s.mu.Unlock()
	if held {
		<-r.Context().Done()
		return
	}
	fmt.Fprintf(w, `{"answer":%d}`, number)
}

func (s *countingService) setLimit(limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = limit
}

func (s *countingService) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls
}

// TestResponseCacheAvoidsRepeatedCalls counts the calls that a role with `remember` makes to a service, across a kill
// and several edits.
func TestResponseCacheAvoidsRepeatedCalls(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 1)
	const lines, responded, inFlight = 200, 120, 4
	service := &countingService{limit: responded}
	server := httptest.NewServer(service)
	t.Cleanup(server.Close)
	p := newProjectDir(t, "weir")
	for n := range lines {
		p.append("in.jsonl", fmt.Sprintf("{\"n\":%d}\n", n))
	}
	text := fmt.Sprintf(`pipeline: p
graph: in -> ask -> model -> shape -> out
roles:
  in:    {tap: {file: in.jsonl}}
  ask:   {jq: '{n, prompt: "a"}'}
  model: {http: {url: '%s', header: {Authorization: first}}, output: merge, capacity: %d, remember: true}
  shape: {jq: .}
  out:   {sink: {file: out.jsonl}}
`, server.URL, inFlight)
	p.write("p.yaml", text)
	rows := func() []string {
		text, _ := os.ReadFile(p.path("out.jsonl")) // The file may not exist yet.
		return slices.Sorted(strings.Lines(string(text)))
	}

	first := p.start("run p.yaml --data-dir data")
	p.await(first, func() error {
		if len(rows()) < responded || service.count() < responded+inFlight {
			return fmt.Errorf("there are %d rows after %d calls", len(rows()), service.count())
		}
		return nil
	})
	p.signal(first, syscall.SIGKILL)
	p.wait(first)
	service.setLimit(0)
	if c := p.wait(p.start("run p.yaml --data-dir data")); c.code != 0 || len(rows()) != lines || service.count() != lines+inFlight {
		t.Fatalf("got %d rows for %d calls, want %d for %d:\n%s", len(rows()), service.count(), lines, lines+inFlight, c.output())
	}

	for _, step := range []struct {
		old, edited, command string
		calls                uint64
	}{
		{"shape: {jq: .}", "shape: {jq: '{n, prompt, answer}'}", "run", 0},
		{"first}}", "second}}, rate: 1/h", "run", 0},
		{", rate: 1/h", "", "run --forget model", lines},
		{"model", "renamed", "run", 0},
		{"remember: true", "remember: 1ms", "run", lines},
	} {
		text = strings.ReplaceAll(text, step.old, step.edited)
		p.write("p.yaml", text)
		before, calls := rows(), service.count()
		output := p.wait(p.start(step.command + " p.yaml --data-dir data --from-start --json")).output()
		var stats session.RunStats
		_ = json.Unmarshal([]byte(regexp.MustCompile(`(?m)^\{.*`).FindString(output)), &stats) // If the statistics are missing, the comparison fails.
		want := []api.RoleCalls{{Role: regexp.MustCompile("model|renamed").FindString(text), Made: step.calls, Remembered: lines - step.calls}}
		if calls = service.count() - calls; calls != int(step.calls) || !slices.Equal(stats.Calls, want) {
			t.Fatalf("%s after %q: got %d calls, want %+v:\n%s", step.command, step.edited, calls, want, output)
		}
		if same := slices.Equal(rows(), before); same != (step.calls == 0) || len(rows()) != lines {
			t.Fatalf("%s after %q: got %d rows, which are the same as before: %v", step.command, step.edited, len(rows()), same)
		}
	}
}
