package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// A start over is rejected unless a node in the roster can reset each output file and each external offset.
func TestStartOverNeedsNodes(t *testing.T) {
	localTap := topology.Role{Name: "r", Kind: topology.KindTap}
	sharedTap := topology.Role{Name: "r", Kind: topology.KindTap, Shared: true}
	sink := topology.Role{Name: "r", Kind: topology.KindSink}
	running := []topology.Node{{ID: "running", Roles: []string{"r"}}}
	stopped := []topology.Node{{ID: "stopped", Roles: []string{"p/r"}}}
	const accepted, noNode = "<nil>", "role r has no node that could reset it"
	for _, c := range []struct {
		name           string
		role           topology.Role
		hasRun         bool
		roster, absent []topology.Node
		want           string
	}{
		{"shared tap with a node", sharedTap, true, running, nil, accepted},
		{"shared tap without a node", sharedTap, true, nil, nil, noNode},
		{"shared tap that never ran", sharedTap, false, nil, nil, accepted},
		{"local tap without a node", localTap, true, nil, nil, accepted},
		{"sink with a node", sink, true, running, nil, accepted},
		{"sink without a node", sink, true, nil, nil, noNode},
		{"sink that never ran", sink, false, nil, nil, accepted},
		{"sink with a second, stopped node", sink, true, running, stopped, "node stopped has a tap or a sink"},
	} {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{c.role}}}
		if c.hasRun {
			p.Claims, p.Opened = []state.Claim{{Role: "r", Partition: "x"}}, []state.Opening{{File: 1}}
		}
		request := &forgetRequest{Pipeline: "p"}
		request.Body.Roles = []string{"r"}
		err := checkNoneAbsent(&state.State{Pipelines: []state.Pipeline{p}, Roster: c.roster, AbsentSinks: c.absent}, request)
		if got := fmt.Sprint(err); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFailureOfResetIsNoRejection(t *testing.T) {
	ping, reset := resetRequest{}, resetRequest{Pipeline: "p"}
	for _, c := range []struct {
		request resetRequest
		err     error
		want    string
	}{
		{reset, nil, "0 <nil>"},
		{ping, context.DeadlineExceeded, "1 node n has a tap or a sink"},
		{ping, api.Unavailable.Errorf("busy"), "75 node n: busy"},
		{reset, context.DeadlineExceeded, "69 node n does not respond"},
		{reset, &api.Error{Exit: 1, Text: "in use"}, "1 node n: in use"},
		{reset, &api.Error{Exit: 74, Text: "read-only"}, "74 node n: read-only"},
	} {
		err := explainResetError("n", c.request, c.err)
		if got := fmt.Sprint(stream.ExitCode(err), " ", err); !strings.HasPrefix(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.err, got, c.want)
		}
	}
}
