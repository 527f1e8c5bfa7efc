package systemtest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
	"weir/node/api"
)

// A misconfiguredRole is a tap or sink that its server rejects permanently.
type misconfiguredRole struct {
	name        string
	role        string
	env         string // a NAME=VALUE override; may be empty
	wantMessage string // a regular expression that the error must match
}

const (
	wrongPasswordEnv  = "PASSWORD=" + wrongPassword
	wrongS3SecretEnv  = "AWS_SECRET_ACCESS_KEY=" + wrongPassword
	loginErrorPattern = `(?i)password|secret|credential|authenticat`
)

// misconfiguredRoles has a function for each kind of server, which starts the server and returns its test cases.
var misconfiguredRoles = map[string]func(*connectorRig) []misconfiguredRole{
	"redis": func(r *connectorRig) []misconfiguredRole {
		keys, _ := r.startRedis()
		return []misconfiguredRole{
			{"tap, password", "tap: {redis: {" + keys + "}}", wrongPasswordEnv, loginErrorPattern},
			{"sink, password", "sink: {redis: {" + keys + "}}", wrongPasswordEnv, loginErrorPattern},
		}
	},
	"postgres": func(r *connectorRig) []misconfiguredRole {
		keys, _ := r.startPostgres()
		return []misconfiguredRole{
			{"tap, password", "tap: {postgres: {" + keys + ", query: 'SELECT 1 AS n'}}", wrongPasswordEnv, loginErrorPattern},
			{"tap, table", "tap: {postgres: {" + keys + ", table: nowhere, cursor: [n]}}", "", "nowhere"},
			{"tap, table of a query", "tap: {postgres: {" + keys + ", query: 'SELECT * FROM nowhere'}}", "", "nowhere"},
			{"sink, password", "sink: {postgres: {" + keys + ", table: lines}}", wrongPasswordEnv, loginErrorPattern},
		}
	},
	"s3": func(r *connectorRig) []misconfiguredRole {
		r.startS3()
		return []misconfiguredRole{
			{"tap, secret", "tap: {s3: 's3://bucket/*'}", wrongS3SecretEnv, loginErrorPattern},
			{"tap, bucket", "tap: {s3: 's3://nowhere/*'}", "", "bucket.*nowhere|nowhere.*bucket"},
			{"sink, secret", "sink: {s3: 's3://bucket/part-{n}'}", wrongS3SecretEnv, loginErrorPattern},
			{"sink, bucket", "sink: {s3: 's3://nowhere/part-{n}'}", "", "bucket.*nowhere|nowhere.*bucket"},
		}
	},
	"kafka": func(r *connectorRig) []misconfiguredRole {
		k := r.startKafka("kfake") // librdkafka's mock cluster has no passwords, and creates any topic.
		missing := strings.Replace(k.keys, k.name, "nowhere", 1)
		return []misconfiguredRole{
			{"tap, password", "tap: {kafka: {" + k.keys + ", group: g}}", wrongPasswordEnv, loginErrorPattern},
			{"tap, topic", "tap: {kafka: {" + missing + ", group: g}}", "", "topic.*nowhere|nowhere.*topic"},
			{"sink, password", "sink: {kafka: {" + k.keys + "}}", wrongPasswordEnv, loginErrorPattern},
			{"sink, topic", "sink: {kafka: {" + missing + "}}", "", "topic.*nowhere|nowhere.*topic"},
		}
	},
}

// TestConnectorsRefused gives each connector a wrong password, and a missing bucket, topic or table. The pipeline must
// fail with a one-line message and exit code 78, and no output may reveal a credential.
func TestConnectorsRefused(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	for name, start := range misconfiguredRoles {
		t.Run(name, func(t *testing.T) {
			server := newConnectorRig(t, "unused")
			for _, m := range start(server) {
				t.Run(m.name, func(t *testing.T) { checkRejected(t, m, server) })
			}
		})
	}
}

func checkRejected(t *testing.T, m misconfiguredRole, server *connectorRig) {
	r := newConnectorRig(t, "only=in out")
	if r.env = slices.Clone(server.env); m.env != "" {
		r.env = append(r.env, m.env)
	}
	in, out := "tap: {file: in.txt}", m.role
	if strings.HasPrefix(m.role, "tap") {
		in, out = m.role, "sink: discard"
	}
	r.appendLines("in.txt", inputLines(0, 3))
	r.startPipeline(fmt.Sprintf("pipeline: p\ngraph: in -> out\nroles:\n  in: {%s}\n  out: {%s}\n", in, out))
	p := r.awaitStatus("the failure", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
	if p.ExitCode != exitcode.Config || strings.Contains(p.Reason, "\n") || !regexp.MustCompile(m.wantMessage).MatchString(p.Reason) {
		t.Errorf("the status has exit code %d and %q, want %d and one line with %s", p.ExitCode, p.Reason, exitcode.Config, m.wantMessage)
	}
	r.checkAPIHidesCredentials()
	for _, args := range [][]string{{"status"}, {"why"}, {"plan", "weir.yaml"}} {
		if output, code := r.runWeir(append(args, "--addr", "unix:"+r.nodes[0].socket())...); code == exitcode.Usage || code == exitcode.Unreachable {
			t.Errorf("weir %s: exit code %d: %s", args[0], code, output)
		}
	}
	r.kill(r.nodes...)
	r.checkDiskHidesCredentials()

	output, code := r.runWeir("run", "weir.yaml")
	t.Log(output)
	if code != exitcode.Config || strings.Count(output, "\n") != 1 || !regexp.MustCompile(m.wantMessage).MatchString(output) {
		t.Errorf("weir run ends with %d and %q, want %d and one line with %s", code, output, exitcode.Config, m.wantMessage)
	}
}
