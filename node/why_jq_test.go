package node_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/run"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

func TestWhyNamesInterpretedJQExpression(t *testing.T) {
	tier.Slow(t)
	const file = `
pipeline: p
graph: in -> slow -> out
roles:
  in: {tap: {sh: yes 500}}
  slow: {jq: '[[range(.)] | tostream] | length'}
  out: {sink: discard}
`
	f, err := specfile.Parse("weir.yaml", []byte(file), nil)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "weir") // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg := node.Config{Socket: filepath.Join(dir, "socket")}
	for _, name := range f.Pipeline.Graph.Roles() {
		role, err := node.Assemble(f, "p/"+name, node.AssembleOptions{})
		if err != nil {
			t.Fatal(err)
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, kill := context.WithCancelCause(t.Context())
	defer kill(node.ErrKilled)
	running.Go(func() { kill(run.Run(ctx, run.Config{Pipeline: f.Pipeline, Node: cfg}, run.InProcess{})) })
	pollCtx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var why api.Why
	for ; !strings.Contains(fmt.Sprint(why.Limits), "tostream"); time.Sleep(10 * time.Millisecond) {
		err := api.Do(pollCtx, "unix:"+cfg.Socket, "GET /v1/why", nil, &why)
		if pollCtx.Err() != nil {
			t.Fatalf("%v: the last answer was %+v, %v", context.Cause(pollCtx), why.Limits, err)
		}
	}
	t.Log(why.Limits)
}
