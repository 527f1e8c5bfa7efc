package pipefile_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestKafkaKeys(t *testing.T) {
	const required = "brokers: h, topic: t, "
	for _, c := range []struct{ tap, want string }{
		{"brokers: ['a:1, b', '[::1]:2'], topic: t", `"Brokers":["a:1","b:9092","[::1]:2"],"Topic":"t"} endless`},
		{required + "group: g, from: latest, until: end, oversize: trim", `"Group":"g","Latest":true,"UntilEnd":true,"Trim":true} ends`},
		{required + "from: earliest, oversize: fail, tls: false", `"Topic":"t"} endless`},
		{required + "tls: true", `"TLS":{}`},
		{required + "sasl: {mechanism: SCRAM-SHA-256, user: hunter1, password: hunter2}", `"Mechanism":"scram-sha-256"`},
		{"topic: t", "needs brokers and topic"},
		{"brokers: h", "needs brokers and topic"},
		{"brokers: 'kafka://me:hunter2@h:9092', topic: t", "must be HOST:PORT"},
		{"brokers: 'h:0', topic: t", "must be HOST:PORT"},
		{"brokers: 'h,', topic: t", "must be HOST:PORT"},
		{"brokers: '" + strings.Repeat("h,", 64) + "h', topic: t", "; the limit is 64"},
		{"brokers: h, topic: a/b", "Kafka allows letters"},
		{required + "group: " + strings.Repeat("g", 256), "; the limit is 255"},
		{required + "from: now", "earliest"},
		{required + "tls: {cert: c.pem}", "both cert and key"},
		{required + "sasl: 'me:hunter2'", "needs mechanism, user and password"},
		{required + "sasl: {mechanism: plain, password: hunter2}", "needs mechanism, user and password"},
		{required + "sasl: {mechanism: gssapi, user: me, password: hunter2}", "it must be plain"},
	} {
		text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: {kafka: {" + c.tap + "}}}\n  out: {sink: stdout}\n"
		f, err := specfile.Parse("weir.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			tap, err := json.Marshal(f.Roles["in"].Tap.Kafka)
			if err != nil {
				t.Fatal(err)
			}
			got = string(tap) + map[bool]string{true: " endless", false: " ends"}[planOf(f).Endless()]
		}
		if !strings.Contains(got, c.want) || strings.Contains(got, "hunter") {
			t.Errorf("%s: got %s, want %s and no credential", c.tap, got, c.want)
		}
	}
}

// A block of Kafka messages has no keys or headers, so the tap emits blocks only if nothing downstream can use them.
func TestKafkaTapUsesBlocksOnlyWithoutHeaders(t *testing.T) {
	const tap, topic = "tap: {kafka: {brokers: h, topic: t}}", "{sink: {kafka: {brokers: h, topic: u}}}"
	const step, file = "{jq: .a}", "{sink: {file: out}}"
	for _, c := range []struct{ in, mid, out, want string }{
		{tap, "", file, "block"},
		{tap, step, file, "block"},
		{tap, "", "{sink: {s3: 's3://bkt/{n}.gz'}}", "block"},
		{tap, "", "{sink: {s3: 's3://bkt/{key}'}}", "line"},
		{tap, step, "{sink: {s3: 's3://bkt/{header:user}'}}", "line"},
		{tap, step, "{sink: {directory: out, name: '{key}'}}", "line"},
		{tap, step, topic, "line"},
		{tap, "{sh: cat, mode: each}", file, "line"},
		{tap + ", origin: true", "", file, "line"},
		{tap + ", records: line", "", file, "line"},
		{tap + ", records: block", "", topic, "block"},
		{"tap: {file: in}", "", topic, "block"},
		{"tap: {file: in}", "", "{sink: {s3: 's3://bkt/{id}'}}", "line"},
	} {
		graph, mid := "in -> out", ""
		if c.mid != "" {
			graph, mid = "in -> mid -> out", "  mid: "+c.mid+"\n"
		}
		text := fmt.Sprintf("pipeline: p\ngraph: %s\nroles:\n  in: {%s}\n%s  out: %s\n", graph, c.in, mid, c.out)
		if f, err := specfile.Parse("weir.yaml", []byte(text), nil); err != nil {
			t.Errorf("%v: %v", c, err)
		} else if got := f.Roles["in"].Records; got != c.want {
			t.Errorf("%v: got %s", c, got)
		}
	}
}

func TestFeedsWhole(t *testing.T) {
	for last, want := range map[string]bool{"{jq: .b}": false, "{sh: sort, mode: whole}": true, "{aggregate: {into: {n: count}}}": true} {
		text := "pipeline: p\ngraph: in -> mid -> last -> out\nroles:\n  in: {tap: {kafka: {brokers: h, topic: t}}}\n  mid: {jq: .a}\n  last: " +
			last + "\n  out: {sink: stdout}\n"
		if f, err := specfile.Parse("weir.yaml", []byte(text), nil); err != nil {
			t.Errorf("%s: %v", last, err)
		} else if planOf(f).FeedsWholeInputRole("in") != want {
			t.Errorf("%s: FeedsWhole is %v", last, !want)
		}
	}
}

func TestLintDetectsOutputReadAsInput(t *testing.T) {
	const rejected, warned = "narrow the pattern", "unless that is intended"
	topic := func(name string) string { return "kafka: {brokers: h, topic: " + name + "}" }
	for _, c := range []struct{ tap, sink, want string }{
		{topic("'logs-*'"), topic("logs-clean"), rejected},
		{topic("[a, '^logs']"), topic("'logs-{json:app}'"), rejected},
		{topic("'^(?i)(A|B)-20'"), topic("'b-{date}'"), rejected},
		{topic("'^logs-[0-9]+$'"), topic("'logs-{json:id}'"), warned},
		{topic("logs"), topic("logs"), warned},
		{"glob: '2026-*'", "file: '{date}.log', rotate: {every: 24h}", "matches the file of role out"},

		{topic("'^logs-[0-9]+$'"), topic("logs-1-clean"), ""},
		{topic("'logs-*'"), topic("'{json:app}'"), ""},
		{topic("'logs-*'"), "kafka: {brokers: mirror, topic: logs-1}", ""},
		{topic("a"), topic("unconnected"), ""},
	} {
		text := fmt.Sprintf("pipeline: p\ngraph: |\n  in -> out\n  more -> rest\nroles:\n  in: {tap: {%s}}\n  out: {sink: {%s}}\n"+
			"  more: {tap: {%s}}\n  rest: {sink: stdout}\n", c.tap, c.sink, topic("'un*'"))
		f, err := specfile.Parse("weir.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(f.Lint())
		}
		if !strings.Contains(got, c.want) || c.want != rejected && (err != nil || strings.Contains(got, rejected)) || c.want == "" && strings.Contains(got, warned) {
			t.Errorf("%s to %s: %s", c.tap, c.sink, got)
		}
	}
}
