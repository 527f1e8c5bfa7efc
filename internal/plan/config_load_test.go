package plan

import (
	"testing"
	"time"
)

func TestDrainTimeoutCoversRequestTimeout(t *testing.T) {
	for _, roles := range []string{
		"m: {http: {url: 'http://h', timeout: 10m}}, out: {sink: stdout}",
		"m: {jq: .}, out: {sink: {http: {url: 'http://h', timeout: 10m}}}",
	} {
		p := New(mustParse(t, "pipeline: p\ngraph: in -> m -> out\nroles: {in: {tap: stdin}, "+roles+"}\n"), RunMode{})
		for _, name := range p.Roles() {
			if got := p.LoadLimits(name).DrainTimeout; got != 10*time.Minute {
				t.Errorf("%s: role %s waits %v", roles, name, got)
			}
		}
	}
}
