package rerun

import (
	"strings"
	"testing"

	"weir/internal/formatversion"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

func clusterFingerprint(t *testing.T, text string) Fingerprint {
	return fingerprintOf(t, "/p/p.yaml", text, plan.RunMode{Place: plan.LongRunning})
}

func TestCheckScheduledEdit(t *testing.T) {
	newRole := func(role, edge string) []string {
		return []string{"roles:", "roles:\n  " + role, "graph: ", "graph: " + edge + "; "}
	}
	for _, c := range []struct {
		name string
		edit []string
		want string // the roles for --keep-results; "" if the edit needs none
	}{
		{"nothing", nil, ""},
		{"tuning", []string{"jsonl'}", "jsonl', deleted: keep}"}, ""},
		{"the pattern", []string{"in/*.jsonl", "in/*"}, ""},
		{"another tap", newRole("more: {tap: {glob: 'more/*'}}", "more -> pick"), ""},
		{"a filter", []string{".ok", ".good"}, "pick"},
		{"how the tap reads", []string{"jsonl'}", "jsonl', json: '.[]'}"}, "in"},
		{"the output's path", []string{"out.jsonl", "other.jsonl"}, "out"},
		{"another sink", newRole("also: {sink: {file: also.jsonl}}", "in -> also"), "also"},
		{"an inserted step", []string{"-> out", "-> last -> out", "roles:", "roles:\n  last: {jq: .id}"}, "last"},
		{"a removed step", []string{"-> pick ", "", "  pick:", "#"}, "out"},
		{"another edge", []string{"graph: ", "graph: in -> out; "}, "out"},
		{"two roles", []string{".ok", ".good", "out.jsonl", "other.jsonl"}, "out,pick"},
	} {
		old := clusterFingerprint(t, copyPipeline)
		f := Facts{Old: old, New: clusterFingerprint(t, applyEdits(t, copyPipeline, c.edit...)), Progress: finished.progress(old)}
		f.HasScheduledResults = true
		got := f.checkScheduledEdit().String()
		if (got == "") != (c.want == "") || got != "" && !strings.Contains(got, "--keep-results "+c.want+", or start over with --from-start") {
			t.Errorf("%s: got %q, want --keep-results %q", c.name, got, c.want)
		}
		f.KeepResults = strings.Split(c.want, ",")
		if got := f.checkScheduledEdit(); got != nil {
			t.Errorf("%s: with --keep-results %s, got %q", c.name, c.want, got)
		}
	}
}

func TestSplitTotalNeedsConsent(t *testing.T) {
	summing := clusterFingerprint(t, applyEdits(t, upsertPipeline, ", upsert: [user]", ""))
	kept := summing.WithKeptTotals(Fingerprint{}, []string{"count"})
	for name, c := range map[string]struct {
		fingerprint Fingerprint
		want        string
	}{
		"rows are added":       {summing, "count"},
		"rows are replaced":    {clusterFingerprint(t, upsertPipeline), ""},
		"no total":             {clusterFingerprint(t, copyPipeline), ""},
		"kept":                 {kept, ""},
		"kept by an old apply": {summing.WithKeptTotals(kept, nil), ""},
		"another role is kept": {summing.WithKeptTotals(summing, []string{"pick"}), "count"},
	} {
		if got := c.fingerprint.HarmOfRepeats("in").SplitTotalName; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Release 0.12.0 has emitted all windows at the end of a topic. Its results continue that way, and keep its own defaults.
func TestKeptWindowsAreANewDefault(t *testing.T) {
	text := applyEdits(t, liveWindowPipeline, "{file: app.log, follow: true}", "{kafka: {brokers: [b], topic: a, until: end}}", "out.jsonl", "out.csv")
	f, err := pipefile.Parse("/p/p.yaml", []byte(text), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	former, err := f.WithoutDefaults([]string{"in:tap.kafka.windows"})
	if err != nil {
		t.Fatal(err)
	}
	old, now := FingerprintOf(plan.New(former, plan.RunMode{})), FingerprintOf(plan.New(f, plan.RunMode{}))
	if old.Defaults != 1 || now.Defaults != formatversion.Defaults {
		t.Errorf("the sets of defaults are %d and %d, want 1 and %d", old.Defaults, now.Defaults, formatversion.Defaults)
	}
	if got := strings.Join(DefaultsToWithhold(f, old.Encode()), " "); got != "in:tap.kafka.windows" {
		t.Errorf("a cluster withholds %q, want only the windows", got)
	}
	if got := DefaultsToWithhold(f, now.Encode()); len(got) > 0 {
		t.Errorf("a new cluster withholds %q", got)
	}
}
