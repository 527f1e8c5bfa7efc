package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node/api"
)

// A misfit is a tap or a sink that its server refuses for good.
type misfit struct {
	name  string
	role  string
	env   string // overrides a variable; "": none
	words string // a regular expression for what the message must name
}

const (
	wrongVariable = "PASSWORD=" + wrongPassword
	wrongSecret   = "AWS_SECRET_ACCESS_KEY=" + wrongPassword
	ofLogin       = `(?i)password|secret|credential|authenticat`
)

// misfits start a server, and return its cases.
var misfits = map[string]func(*rig) []misfit{
	"redis": func(r *rig) []misfit {
		keys, _ := r.redis()
		return []misfit{
			{"tap, password", "tap: {redis: {" + keys + "}}", wrongVariable, ofLogin},
			{"sink, password", "sink: {redis: {" + keys + "}}", wrongVariable, ofLogin},
		}
	},
	"postgres": func(r *rig) []misfit {
		keys, _ := r.postgres()
		return []misfit{
			{"tap, password", "tap: {postgres: {" + keys + ", query: 'SELECT 1 AS n'}}", wrongVariable, ofLogin},
			{"tap, table", "tap: {postgres: {" + keys + ", table: nowhere, cursor: [n]}}", "", "nowhere"},
			{"tap, table of a query", "tap: {postgres: {" + keys + ", query: 'SELECT * FROM nowhere'}}", "", "nowhere"},
			{"sink, password", "sink: {postgres: {" + keys + ", table: lines}}", wrongVariable, ofLogin},
		}
	},
	"s3": func(r *rig) []misfit {
		r.s3()
		return []misfit{
			{"tap, secret", "tap: {s3: 's3://bucket/*'}", wrongSecret, ofLogin},
			{"tap, bucket", "tap: {s3: 's3://nowhere/*'}", "", "bucket.*nowhere|nowhere.*bucket"},
			{"sink, secret", "sink: {s3: 's3://bucket/part-{n}'}", wrongSecret, ofLogin},
			{"sink, bucket", "sink: {s3: 's3://nowhere/part-{n}'}", "", "bucket.*nowhere|nowhere.*bucket"},
		}
	},
	"kafka": func(r *rig) []misfit {
		k := r.kafka("kfake") // The mock cluster has no passwords, and makes any topic.
		missing := strings.Replace(k.keys, k.name, "nowhere", 1)
		return []misfit{
			{"tap, password", "tap: {kafka: {" + k.keys + ", group: g}}", wrongVariable, ofLogin},
			{"tap, topic", "tap: {kafka: {" + missing + ", group: g}}", "", "topic.*nowhere|nowhere.*topic"},
			{"sink, password", "sink: {kafka: {" + k.keys + "}}", wrongVariable, ofLogin},
			{"sink, topic", "sink: {kafka: {" + missing + "}}", "", "topic.*nowhere|nowhere.*topic"},
		}
	},
}

// TestConnectorsRefused gives each connector a wrong password, and a bucket, topic or table that is missing. The pipeline must fail
// with one sentence and exit code 78, and no output may have a credential.
func TestConnectorsRefused(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	for name, start := range misfits {
		t.Run(name, func(t *testing.T) {
			server := newRig(t, "unused")
			for _, m := range start(server) {
				t.Run(m.name, func(t *testing.T) { checkRefused(t, m, server) })
			}
		})
	}
}

func checkRefused(t *testing.T, m misfit, server *rig) {
	r := newRig(t, "only=in out")
	if r.env = slices.Clone(server.env); m.env != "" {
		r.env = append(r.env, m.env)
	}
	in, out := "tap: {file: in.txt}", m.role
	if strings.HasPrefix(m.role, "tap") {
		in, out = m.role, "sink: discard"
	}
	r.appendLines("in.txt", inputLines(0, 3))
	r.run(fmt.Sprintf("pipeline: p\ngraph: in -> out\nroles:\n  in: {%s}\n  out: {%s}\n", in, out))
	p := r.until("the failure", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
	if p.ExitCode != exitcode.Config || strings.Contains(p.Reason, "\n") || !regexp.MustCompile(m.words).MatchString(p.Reason) {
		t.Errorf("the status has exit code %d and %q, want %d and one line with %s", p.ExitCode, p.Reason, exitcode.Config, m.words)
	}
	r.checkShown()
	for _, args := range [][]string{{"status"}, {"why"}, {"plan", "weir.yaml"}} {
		if said, code := r.weir(append(args, "--addr", "unix:"+r.nodes[0].socket())...); code == exitcode.Usage || code == exitcode.Unreachable {
			t.Errorf("weir %s: exit code %d: %s", args[0], code, said)
		}
	}
	r.kill(r.nodes...)
	r.checkStored()

	said, code := r.weir("run", "weir.yaml")
	t.Log(said)
	if code != exitcode.Config || strings.Count(said, "\n") != 1 || !regexp.MustCompile(m.words).MatchString(said) {
		t.Errorf("weir run ends with %d and %q, want %d and one line with %s", code, said, exitcode.Config, m.words)
	}
}
