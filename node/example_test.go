package node_test

import (
	"context"
	"fmt"
	"time"

	"weir/node"
	"weir/node/api"
	"weir/node/job"
	"weir/stream"
	"weir/topology"
)

// This example runs a node that processes jobs with a handler written in Go. Any other node of its cluster could
// submit the jobs too.
func ExampleNode_Submit() {
	count := func(ctx context.Context, r stream.Record, out stream.Emitter) error {
		return out.Emit(ctx, stream.Out{Body: fmt.Appendf(nil, `{"bytes":%d}`, len(r.Body))})
	}
	graph, _ := topology.Parse("accept -> count -> answer")
	n, err := node.New(node.Config{
		Listen: "127.0.0.1:0",
		Roles: []node.Role{
			{Name: "accept", Tap: new(job.Tap)}, {Name: "count", Handler: stream.Each(count)}, {Name: "answer", Sink: new(job.Sink)},
		},
		Pipelines: []topology.Pipeline{{Name: "sizes", Version: 1, Graph: graph, Roles: []topology.Role{ // sorted by name
			{Name: "accept", Kind: topology.KindTap, Shared: true, Jobs: &topology.Jobs{Max: 100, History: 100}},
			{Name: "answer", Kind: topology.KindSink}, {Name: "count", Kind: topology.KindGo},
		}}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- n.Run(ctx) }()

	var j api.Job
	for j.ID == "" { // retry while the node is starting; later, the error may be node.ErrBusy
		time.Sleep(10 * time.Millisecond)
		j, _ = n.Submit(ctx, api.Submit{Pipeline: "sizes", Doc: []byte(`{"text":"hello"}`)})
	}
	j, err = n.Wait(ctx, j.ID)
	fmt.Println(j.State, string(j.Result), err)
	stop()
	<-ended
	// Output: done {"bytes":16} <nil>
}
