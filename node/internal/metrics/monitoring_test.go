package metrics

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir/internal/tier"
)

const monitoringDir = "../../../examples/monitoring/"

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func runPromtool(t *testing.T, args ...string) {
	t.Helper()
	out, err := exec.Command("promtool", args...).CombinedOutput()
	if err != nil {
		t.Errorf("promtool %v: %v\n%s", args, err, out)
	}
}

func TestMonitoringExamplesUseExistingMetrics(t *testing.T) {
	source := readFile(t, "metrics.go")
	metric := regexp.MustCompile(`\bweir_([a-z_]+)`)
	for _, path := range []string{monitoringDir + "alerts.yaml", monitoringDir + "dashboard.json", "../../../docs/reference/operations/metrics.md"} {
		for _, m := range metric.FindAllStringSubmatch(readFile(t, path), -1) {
			if !strings.Contains(source, `newDesc("`+strings.TrimSuffix(m[1], "_bucket")+`"`) {
				t.Errorf("%s: there is no metric %s", path, m[0])
			}
		}
	}
}

// Every example alert fires in some promtool test, and Prometheus can parse the dashboard's queries.
func TestMonitoringWithPromtool(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "promtool")
	runPromtool(t, "test", "rules", monitoringDir+"alerts_test.yaml")
	tests := readFile(t, monitoringDir+"alerts_test.yaml")
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(readFile(t, monitoringDir+"alerts.yaml"), -1) {
		if !strings.Contains(tests, `alertname="`+m[1]+`"`) {
			t.Errorf("no test has %s fire", m[1])
		}
	}

	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	err := json.Unmarshal([]byte(readFile(t, monitoringDir+"dashboard.json")), &dashboard)
	if err != nil {
		t.Fatal(err)
	}
	rules := []byte("groups:\n- name: dashboard\n  rules:\n")
	for i, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			rules = fmt.Appendf(rules, "  - {record: panel%d, expr: %q}\n", i, strings.ReplaceAll(target.Expr, "$__rate_interval", "1m"))
		}
	}
	path := filepath.Join(t.TempDir(), "dashboard.yaml")
	err = os.WriteFile(path, rules, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	runPromtool(t, "check", "rules", path)
}
