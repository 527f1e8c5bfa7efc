package systemtest

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"weir/internal/tier"
	"weir/node/api"
)

func (c *contractClient) scrape(query string) string {
	resp := c.send("GET /metrics"+query, "", "")
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// TestMetrics checks the metrics after three jobs, of which one fails. It also checks that the dashboard, the alerts
// and the documentation use only metrics and labels that exist.
func TestMetrics(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContractClient(t)
	for _, doc := range []string{`"one"`, `"two"`, `"bad"`} {
		c.expect("POST /v1/pipelines/p/jobs?wait=1m", doc, 200, "state")
	}
	var text string
	for _, line := range []string{
		`weir_records_total{node="n1",pipeline="p",role="accept",what="taken"} 3`,
		`weir_records_total{node="n1",pipeline="p",role="accept",what="acked"} 3`,
		`weir_records_total{node="n2",pipeline="p",role="work",what="acked"} 2`,
		`weir_records_total{node="n2",pipeline="p",role="work",what="dead"} 1`,
		`weir_bytes_total{node="n2",pipeline="p",role="work"} 15`,
		`weir_edge_latency_seconds_bucket{from="work",node="n2",pipeline="p",to="answer",le="67.108864"} 2`,
		`weir_edge_inflight_records{from="accept",node="n1",pipeline="p",to="work"} 0`,
		`weir_jobs{pipeline="p",state="done"} 2`,
		`weir_jobs{pipeline="p",state="failed"} 1`,
		`weir_pipeline_state{pipeline="p",state="running"} 1`,
		`weir_gossip_members{state="alive"} 3`,
		`weir_raft_has_quorum 1`,
	} {
		c.awaitStatus(line, func(api.Status) bool {
			text = c.scrape("?nodes=all")
			return strings.Contains(text, "\n"+line+"\n")
		})
	}
	if local := c.scrape(""); strings.Contains(local, `node="n2"`) || !strings.Contains(local, `weir_quic_rtt_seconds{node="n1",peer="n2"} `) {
		t.Errorf("the metrics of n1 alone:\n%s", local)
	}
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}

	selector, lines := regexp.MustCompile(`\b((?:weir|process|go)_[a-z_]+)(\{.*?\})?`), strings.Split(text, "\n")
	// This cluster has no lag, schedule, state or faults. The tests of node/internal/metrics check those names.
	absent := regexp.MustCompile(`^weir_(tap_|schedule_|state_|peer_|disk_|role_refused)`)
	for _, path := range []string{"examples/monitoring/dashboard.json", "examples/monitoring/alerts.yaml", "docs/reference/operations/metrics.md"} {
		file, err := os.ReadFile(filepath.Join(repoRoot, path))
		used := selector.FindAllStringSubmatch(strings.ReplaceAll(string(file), `\"`, `"`), -1)
		if err != nil || len(used) < 5 {
			t.Fatalf("%s names %d metrics: %v", path, len(used), err)
		}
		for _, m := range used {
			name, labels := regexp.MustCompile(`^(# TYPE )?`+m[1]+`[{ ]`), regexp.MustCompile(`\w+=("\w+")?`).FindAllString(m[2], -1)
			if !absent.MatchString(m[1]) && !slices.ContainsFunc(lines, func(line string) bool {
				return name.MatchString(line) && !slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(line, label) })
			}) {
				t.Errorf("%s: there is no %s", path, m[0])
			}
		}
	}
}
