package pipefile_test

import (
	"strings"
	"testing"

	"weir/internal/specfile"
)

func parseScheduled(top, tap string) (*specfile.File, error) {
	return specfile.Parse("p.yaml", []byte("pipeline: p\n"+top+"\ngraph: a -> b\nroles:\n  a: {tap: "+tap+"}\n  b: {sink: {file: out}}\n"), nil)
}

func TestInvalidSchedulesAreRejected(t *testing.T) {
	const daily, file = "schedule: '@daily'", "{file: in}"
	for _, tt := range []struct{ top, tap, want string }{
		{"schedule: 0 0 30 2 *", file, "never fires"},
		{"schedule: 0 24 * * *", file, "is not a valid cron expression"},
		{"schedule: 0 0 3 * * *", file, "needs five fields"},
		{"schedule: '@every 1ms'", file, "whole seconds"},
		{"schedule: CRON_TZ=UTC 0 3 * * *", file, "the zone setting instead"},
		{daily + "\nzone: Mars/Olympus", file, "is not a time zone"},
		{daily + "\nzone: localtime", file, "is not a time zone"},
		{"zone: UTC", file, "is valid only with schedule"},
		{daily, "{file: in, follow: true}", "never does"},
		{daily, "put", "never does"},
		{daily, "stdin", "reads stdin"},
		{daily, "jobs", "under its jobs setting"},
		{daily, "{generate: {records: 1}}", "only once"},
		{daily, "{postgres: {url: 'postgres://127.0.0.1/d', query: SELECT 1}}", "make a view"},
		{"", "{jobs: {document: {}}}", "is valid only with schedule"},
		{"", "{jobs: {" + daily + ", document: nightly}}", "must be a mapping"},
	} {
		if _, err := parseScheduled(tt.top, tt.tap); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s with %s: %v, want %q", tt.top, tt.tap, err, tt.want)
		}
	}
}

func TestScheduleDocumentBecomesJSON(t *testing.T) {
	for written, want := range map[string]string{
		`'{"a": 1.0}'`: `{"a":1.0}`,
		`{z: 12345678901234567890, a: ['1', 007, true, null, "<é>", {}, []]}`: `{"z":12345678901234567890,"a":["1","007",true,null,"<é>",{},[]]}`,
	} {
		f, err := parseScheduled("", "{jobs: {schedule: '@daily', document: "+written+"}}")
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Pipeline.Schedule.Document; got != want {
			t.Errorf("%s is read as %s", written, got)
		}
	}
}
