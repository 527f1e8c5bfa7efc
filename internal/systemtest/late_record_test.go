package systemtest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// The pipeline is examples/users/parallel.yaml, with an upsert into Postgres. The hung lookup outlasts the test's wait.
func TestHungLookupHoldsUpNoOtherRow(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	parallelWithNodes(t, 1)
	const hungUser, rounds = `{"id":0}`, 5
	if tier.Running != tier.Figures {
		timeOtherRows(t, hungUser)
		return
	}
	var ratios []float64
	for range rounds {
		ratios = append(ratios, timeOtherRows(t, hungUser)/timeOtherRows(t, ""))
	}
	slices.Sort(ratios)
	tier.AtMost(t, "time until 999 rows are stored while one lookup hangs, relative to none hanging, median", ratios[rounds/2], 2)
}

// timeOtherRows returns the seconds until all rows but one are stored. One lookup of hungUser responds only after that.
func timeOtherRows(t *testing.T, hungUser string) (seconds float64) {
	const users = 1000
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	services := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		field := map[string]string{"/facebook": "fb", "/twitter": "tw"}[r.URL.Path]
		if body = bytes.TrimSpace(body); field == "tw" && string(body) == hungUser {
			<-released
		}
		fmt.Fprintf(w, `%s,%q:"found"}`, bytes.TrimSuffix(body, []byte("}")), field)
	}))
	defer services.Close()
	defer release()

	example, err := os.ReadFile(filepath.Join(repoRoot, "examples", "users", "parallel.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	url, dir := servertest.Postgres(t).URL(), t.TempDir()
	pipeline := strings.NewReplacer(
		"'http://127.0.0.1:8750/facebook'", "'"+services.URL+"/facebook'",
		"'http://127.0.0.1:8750/twitter'", "{url: '"+services.URL+"/twitter', timeout: 1h}",
		"sqlite: {file: parallel.db,", "postgres: {url: '"+url+"', upsert: [id],",
	).Replace(string(example))
	var input strings.Builder
	for id := range users {
		fmt.Fprintf(&input, "{\"id\":%d}\n", id)
	}
	for name, text := range map[string]string{"weir.yaml": pipeline, "users.jsonl": input.String()} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	db, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	countRows := func(query string) (rows int) {
		_ = db.QueryRow(t.Context(), query).Scan(&rows) // The table may not exist yet.
		return rows
	}
	const completeRows = `SELECT count(*) FROM users WHERE fb = 'found' AND tw = 'found'`

	run := exec.CommandContext(t.Context(), "weir", "run", "weir.yaml")
	run.Dir, run.Stderr, run.Env = dir, t.Output(), append(os.Environ(), "XDG_RUNTIME_DIR="+clitest.ShortTempDir(t))
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	for ; countRows(completeRows) < users-1; time.Sleep(20 * time.Millisecond) { // poll interval
		if time.Since(start) > clitest.WaitTimeout {
			t.Errorf("got %d rows while one lookup hangs, want %d", countRows(completeRows), users-1)
			break
		}
	}
	seconds = time.Since(start).Seconds()
	release()
	if err := run.Wait(); err != nil || countRows(completeRows) != users {
		t.Errorf("got %d rows and %v at the end, want %d", countRows(completeRows), err, users)
	}
	if entries := countRows(`SELECT count(*) FROM weir_seen WHERE source LIKE 'key %'`); entries > 0 {
		t.Errorf("got %d key entries after the run, want none", entries)
	}
	return seconds
}
