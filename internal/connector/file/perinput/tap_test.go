package perinput

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/stream"
)

// rig has a tap and one sink, which publishes in the background. It must be in a synctest bubble.
type rig struct {
	*testing.T
	dir  string
	tap  Tap
	sink *sink
	stop func()
}

var firstID = stream.ID{Source: 1, Gen: 2}

// newRig opens the sink. With isApart, the tap names the data directory by a link, and so is as unknown to the sink as one in
// another process.
func newRig(t *testing.T, isApart bool) *rig {
	r := &rig{T: t, dir: t.TempDir()}
	dataDir := r.dir
	if isApart {
		dataDir = filepath.Join(t.TempDir(), "link")
		r.must(os.Symlink(r.dir, dataDir))
	}
	sinks := &text.PerInputSinks{Roles: []string{"out"}, Templates: []string{r.dir + "/{input}.txt"}}
	r.tap = Tap{filetable.New(dataDir, "p", ""), "in", sinks}
	r.openSink()
	t.Cleanup(func() { r.stop() })
	return r
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) openSink() {
	env := connector.SinkEnv{InputTap: "in", FileTable: filetable.New(r.dir, "p", "")}
	env.Role = "out"
	opened, err := OpenSink(r.tap.Sinks.Templates[0], func(name string) write.PartitionedConfig {
		return write.PartitionedConfig{SinkEnv: env, Template: name}
	})
	r.must(err)
	s, stopped := opened.(*sink), make(chan error)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { stopped <- s.PublishOutputs(ctx) }()
	synctest.Wait() // PublishOutputs may precede Begin.
	r.must(s.Begin(ctx, false))
	r.sink, r.stop = s, func() {
		cancel()
		if err := errors.Join(<-stopped, s.Close()); err.Error() != context.Canceled.Error() {
			r.Error(err)
		}
	}
}

// send reads the file "a" with one record, which the sink stores and has yet to ack.
func (r *rig) send(g *Generation) {
	r.must(g.BeginFile(File{Path: "/in/a.log", Name: "a"}, true, func() ([]byte, error) { return nil, nil }))
	g.AddRecord()
	r.must(g.EndFile(4, 0))
	r.must(r.sink.Write(r.Context(), []stream.Record{{ID: firstID, Out: stream.Out{Body: []byte("row")}}}, stream.Seen{}))
	_, err := r.sink.Flush(r.Context(), true)
	r.must(err)
}

func (r *rig) wantOutput(want string) {
	r.Helper()
	if got, _ := os.ReadFile(r.dir + "/a.txt"); string(got) != want {
		r.Fatalf("the output is %q, want %q", got, want)
	}
}

func TestOutputAppearsOnlyAfterItsAck(t *testing.T) {
	for name, isApart := range map[string]bool{"one process": false, "two processes": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, isApart)
				g, err := r.tap.Start(firstID)
				r.must(err)
				defer g.Close()
				r.send(g)
				time.Sleep(10 * pollInterval) // The clock is virtual, so this and later sleeps let the sink finish its polls.
				r.wantOutput("")
				g.Ack("/in/a.log")
				time.Sleep(10 * pollInterval)
				r.wantOutput("row\n")
				r.must(g.Finish(t.Context()))
				r.must(r.tap.Table.View(func(tx *filetable.Tx) {
					if row := tx.Input("in", "/in/a.log"); !r.tap.HasOutputs(tx, "/in/a.log", "a", row) {
						t.Errorf("the input has the row %+v and no output, want it done", row)
					}
				}))
				if _, err := r.tap.Resume(firstID); !errors.Is(err, stream.ErrReset) {
					t.Errorf("resuming a finished generation gives %v, want a reset", err)
				}
			})
		})
	}
}

// An ack that comes without a call, as from another process, is noticed once the tap has left this one.
func TestSinkPollsOnlyWithoutItsTap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, false)
		g, err := r.tap.Start(firstID)
		r.must(err)
		r.send(g)
		time.Sleep(10 * pollInterval)
		r.must(g.log.append(logEntry{Kind: kindAck}))
		time.Sleep(10 * pollInterval)
		r.wantOutput("")
		r.must(g.Close())
		time.Sleep(10 * pollInterval)
		r.wantOutput("row\n")
	})
}

// A checkpoint can be ahead of the log, whose last entries a power failure may lose.
func TestResumeLogsTheAcksOfItsCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, false)
		g, err := r.tap.Start(firstID)
		r.must(err)
		r.send(g)
		r.must(g.Close())
		r.stop()
		r.openSink()
		g, err = r.tap.Resume(stream.ID{Source: 1, Gen: 2, Seq: 1})
		r.must(err)
		defer g.Close()
		time.Sleep(10 * pollInterval)
		r.wantOutput("")
		r.must(errors.Join(g.SkipTo("/in/a.log", true), g.Finish(t.Context())))
		r.wantOutput("row\n")
	})
}
