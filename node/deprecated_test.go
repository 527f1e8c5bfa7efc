//lint:file-ignore SA1019 These tests use the deprecated names.

package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/post"
	"weir/node/sink"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

// markTap is a tap with three records, written against the deprecated name stream.Mark.
type markTap struct {
	read  int
	acked chan stream.Mark
}

func (*markTap) Partitions(context.Context) ([]string, error)                       { return []string{"one"}, nil }
func (m *markTap) Open(context.Context, string, stream.Mark) (stream.Reader, error) { return m, nil }
func (m *markTap) Done(at stream.Mark, _ error)                                     { m.acked <- at }
func (*markTap) Close() error                                                       { return nil }

func (m *markTap) Next(context.Context) (stream.Out, stream.Mark, error) {
	if m.read == 3 {
		return stream.Out{}, nil, io.EOF
	}
	m.read++
	return stream.Out{Body: fmt.Appendln(nil, m.read)}, stream.Mark(fmt.Sprint(m.read)), nil
}

func TestDeprecatedRun(t *testing.T) {
	t.Parallel()
	if err := node.Run(t.Context(), node.Config{Voters: 9}); err == nil {
		t.Error("a wrong config ran")
	}
	g, _ := topology.Parse("in -> out")
	in := &markTap{acked: make(chan stream.Mark, 3)} // one slot for each record
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ran := make(chan error, 1)
	go func() { // stopped by cancel
		ran <- node.Run(ctx, node.Config{
			Listen: "127.0.0.1:0", Roles: []node.Role{{Name: "in", Tap: in}, {Name: "out", Sink: sink.Discard()}},
			Pipelines: []topology.Pipeline{{Name: "p", Graph: g, Roles: []topology.Role{
				{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink},
			}}},
		})
	}()
	for range 3 {
		select {
		case <-in.acked:
		case err := <-ran:
			t.Fatalf("the node ended early: %v", err)
		}
	}
	cancel()
	if err := <-ran; err != nil {
		t.Error(err)
	}
}

// The deprecated forwarding functions must keep their signatures.
var (
	_ func(slog.Handler) *node.Logbook     = node.NewLogbook
	_ func(*consensus.Consensus) bool      = (*consensus.Consensus).Stands
	_ func(*stream.Outlet, wire.Mark)      = (*stream.Outlet).Mark
	_ func(*stream.SinkHandler, wire.Mark) = (*stream.SinkHandler).Mark
)

func TestDeprecatedNames(t *testing.T) {
	m := wire.Mark{Source: 1, Gen: 2, Next: 3, Position: []byte("at")}
	frame := m.Append(nil)
	if got, err := wire.ParseMark(frame[wire.HeaderBytes:]); wire.Type(frame[0]) != wire.TypeMark || err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("mark: %+v, %v", got, err)
	}
	frame = wire.Clear{Below: 7}.Append(nil)
	if got, err := wire.ParseClear(frame[wire.HeaderBytes:]); wire.Type(frame[0]) != wire.TypeClear || err != nil || got.Below != 7 {
		t.Errorf("clear: %+v, %v", got, err)
	}
	if b, _ := json.Marshal(consensus.Marks(consensus.Mark{Next: consensus.MarksMax})); !strings.Contains(string(b), `"next":64`) {
		t.Errorf("marks: %s", b)
	}
	if post.Verdict(&http.Response{StatusCode: 200}, nil, time.Time{}) != nil || post.Verdict(&http.Response{StatusCode: 400}, nil, time.Time{}) == nil {
		t.Error("Verdict does not tell 200 from 400")
	}
	if _, ok := errors.AsType[*node.TwinError](error(&node.DuplicateError{})); !ok {
		t.Error("a DuplicateError is no TwinError")
	}
	got := fmt.Sprintln(stream.EventMark, topology.LayoutVersion, node.BugDeaf, node.BugEpochGen)
	if want := "12 1 heartbeat that never fires epoch for generation\n"; got != want {
		t.Errorf("the constants are %q, want %q", got, want)
	}
}

// legacyClient calls a node's API the way that release 0.1.0 (commit e7801f5) does.
type legacyClient struct {
	t *testing.T
	*http.Client
}

// call makes a request. The response must have the given status and contain the text has.
func (c legacyClient) call(name, body string, status int, has string) {
	c.t.Helper()
	resp, err := c.Post("http://weir/v1/"+name, "", strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !strings.Contains(string(got), has) {
		c.t.Fatalf("%s %s: %d %s, want %d with %s", name, body, resp.StatusCode, got, status, has)
	}
}

// openStream starts a request with a streaming response.
func (c legacyClient) openStream(name, body string) io.ReadCloser {
	c.t.Helper()
	resp, err := c.Post("http://weir/v1/"+name, "", io.NopCloser(strings.NewReader(body)))
	if err != nil || resp.StatusCode != http.StatusOK {
		c.t.Fatalf("%s: %v, %v", name, resp, err)
	}
	return resp.Body
}

// readStream reads a streaming response to its end. The response must contain the text has.
func (c legacyClient) readStream(name, body, has string) {
	c.t.Helper()
	answer := c.openStream(name, body)
	defer answer.Close()
	got, _ := io.ReadAll(answer)
	text := strings.TrimSpace(string(got))
	last := text[strings.LastIndex(text, "\n")+1:]
	if !strings.Contains(text, has) || !strings.HasPrefix(last, `{"end":true`) || strings.Contains(last, "failure") != strings.Contains(has, "failure") {
		c.t.Fatalf("%s: %s, want %s and an end", name, text, has)
	}
}

// startLegacyAPINode starts a node with the pipeline in -> work -> out, and returns once that is running. The role
// work rejects every record while failing is set.
func startLegacyAPINode(t *testing.T, failing *atomic.Bool) (*node.Node, topology.Pipeline, legacyClient) {
	dir, err := os.MkdirTemp("", "weir") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	g, _ := topology.Parse("in -> work -> out")
	p := topology.Pipeline{Name: "p", Graph: g, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap, Put: true}, {Name: "out", Kind: topology.KindSink}, {Name: "work", Kind: topology.KindGo},
	}}
	book := node.NewLogbook(slog.DiscardHandler)
	slog.New(book).Info("hello", "role", "work")
	work := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if failing.Load() {
			return stream.Poison(errors.New("ill"))
		}
		return e.Emit(ctx, stream.Out{Body: r.Body})
	})
	socket := filepath.Join(dir, "s")
	n, err := node.New(node.Config{
		ID: "a", Listen: "127.0.0.1:0", Socket: socket, DataDir: filepath.Join(dir, "d"), DeadLetters: true, Logbook: book,
		Pipelines: []topology.Pipeline{p}, Roles: []node.Role{{Name: "work", Handler: work}, {Name: "out", Sink: sink.Discard()}},
	})
	if err != nil {
		t.Fatal(err)
	}
	ran := make(chan error, 1)
	go func() { ran <- n.Run(t.Context()) }() // stopped by a drain, or by the end of the test
	t.Cleanup(func() { <-ran })
	for !n.Writable("p/work") {
		select {
		case err := <-ran:
			ran <- err
			t.Fatalf("the node ended early: %v", err)
		case <-time.After(5 * time.Millisecond): // poll interval
		}
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return n, p, legacyClient{t, &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

func TestDeprecatedRoutes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var ill atomic.Bool
	ill.Store(true)
	n, p, c := startLegacyAPINode(t, &ill)
	if n.Writable("p/out") || n.Writable("p/none") {
		t.Error("a sink, or a role that is not there, is writable")
	}
	c.call("cluster/init", `{}`, 409, `"error":`)
	c.call("pause", `{"name":"p/work"}`, 200, `{"name":"p/work"}`)
	events := c.openStream("events?follow=true", "")
	for lines := bufio.NewScanner(events); !strings.Contains(lines.Text(), `"text":"is paused"`); {
		if !lines.Scan() {
			t.Fatalf("the events end without the pause: %v", lines.Err())
		}
	}
	events.Close()
	c.readStream("events?follow=false", "", `"text":"is paused"`)
	c.call("resume", `{"name":"p/work"}`, 200, `{"name":"p/work"}`)
	c.call("pause", `{"name":"q"}`, 404, `"exit":2,"error":"there is no pipeline q`)
	c.readStream("logs?role=work&last=100&follow=false", "", `[{"node":"a"`)
	c.readStream("logs?role=work&last=-1", "", `"failure":{"exit":2`)

	c.readStream("put?to=p", "1\n2\n3\n4\n", `"lines":4,"lines_in":4,"letters":4,"name":"p/in"}`)
	c.readStream("put?to=p/work", "1\n", `"failure":{"exit":2`)
	c.call("dead/list", `{"name":"p","limit":1}`, 200, `"more":3`)
	list, err := n.DeadList(t.Context(), api.Pick{})
	if err != nil || len(list.Letters) != 4 {
		t.Fatalf("DeadList: %+v, %v", list, err)
	}
	if l, err := n.DeadShow(t.Context(), api.Pick{IDs: []string{list.Letters[0].ID}}); err != nil || len(l.Body) == 0 {
		t.Errorf("DeadShow: %+v, %v", l, err)
	}
	if d, err := n.DeadDrop(t.Context(), api.Pick{IDs: []string{list.Letters[0].ID}}); err != nil || d.Letters != 1 {
		t.Errorf("DeadDrop: %+v, %v", d, err)
	}
	c.call("dead/show", `{"ids":["`+list.Letters[1].ID+`"]}`, 200, `"body":"`)
	c.call("dead/drop", `{"ids":["`+list.Letters[1].ID+`"]}`, 200, `{"letters":1}`)
	ill.Store(false)
	c.readStream("dead/replay?id="+list.Letters[2].ID, "", `{"letters":1,"again":0,"of":1}`)
	c.readStream("dead/replay?name=p", "", `{"letters":1,"again":0,"of":1}`)

	peek := c.openStream("peek?from=p/work&to=out", "")
	for lines, seen := json.NewDecoder(peek), []api.Peeked(nil); len(seen) == 0; {
		c.readStream("put?to=p/in", "5\n", `"lines":1`)
		if err := lines.Decode(&seen); err != nil || len(seen) > 0 && seen[0].Body[0] != '5' {
			t.Fatalf("peek: %+v, %v", seen, err)
		}
	}
	peek.Close()

	p.Roles[2].Send = topology.SendSplit
	b, _ := json.Marshal(api.Revision{Pipeline: p, Version: 1})
	by := func(word string) string {
		return strings.Replace(string(b), `"to":"out"`, `"to":"out","by":"`+word+`"`, 1)
	}
	c.call("plan", by("key"), 422, `"exit":78`)
	c.call("plan", by("any"), 200, `"version":1,"next":2,"changes":["~ role work`)
	c.call("apply", string(b), 200, `"next":2`)
	c.call("plan", string(b), 200, `"version":2,"next":2,"changes":[]`)

	end, err := c.Get("http://weir/v1/status?at=end")
	if err != nil {
		t.Fatal(err)
	}
	defer end.Body.Close()
	c.call("drain", `{"node":""}`, 200, `{"node":"a","self":true`)
	var st api.Status
	if b, _ := io.ReadAll(end.Body); json.Unmarshal(b, &st) != nil || st.Cluster != n.Cluster() {
		t.Errorf("the status at the end is %s", b)
	}
}
