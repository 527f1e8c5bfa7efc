// Package peers, which programs that use weir do not need, carries calls between nodes. A call has a name and one JSON value, and is
// answered by any number of JSON values on the same stream:
//
//	caller → {"name": "dead/list", "in": {…}}
//	peer   → {"out": {…}}, …, then {"error": {…}} if the call failed, then the end of the stream
//
// An answer runs in the goroutine of its stream. AskAll and Follow start a goroutine for each peer, and wait for all of them.
package peers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// answerBytesMax is the most bytes of a call and of each answer. The largest carries a record of 64 MiB in base64, with its
	// headers and reason.
	answerBytesMax = topology.RecordBytesCeiling/3*4 + 1<<20
	// answersMax is how many short calls of peers a node answers at once. All nodes may ask for a report at the same time.
	answersMax = 256
	// AnswerWait is how long a peer may take to send its call, and to take an answer: the largest over a slow line.
	AnswerWait = 30 * time.Second
)

// Answer answers a call of a peer. tell sends one answer, blocks while the peer does not read, and fails when the peer has
// gone. ctx ends with the connection.
type Answer func(ctx context.Context, in json.RawMessage, tell func(any) error) error

type call struct {
	Name string          `json:"name"`
	In   json.RawMessage `json:"in,omitempty"`
}

type answer struct {
	Out   json.RawMessage `json:"out,omitempty"`
	Error *api.Error      `json:"error,omitempty"` // only in the last answer
}

// Config is what calls use of a node.
type Config struct {
	Self   topology.NodeID
	Mux    *mux.Mux
	AddrOf func(topology.NodeID) string
	State  func() *consensus.State
	Log    *slog.Logger
}

// Peers calls the other nodes of the cluster, and answers their calls. Its methods may be called concurrently.
type Peers struct {
	cfg       Config
	followers chan struct{} // a semaphore
}

// New makes the peers of a node.
func New(cfg Config) *Peers { return &Peers{cfg, make(chan struct{}, followersMax)} }

// Once makes an Answer from a function that returns a single answer.
func Once[In, Out any](f func(context.Context, In) (Out, error)) Answer {
	return func(ctx context.Context, in json.RawMessage, tell func(any) error) error {
		var v In
		if err := json.Unmarshal(in, &v); err != nil {
			return api.BadRequest.Errorf("the call has the wrong arguments: %v", err)
		}
		out, err := f(ctx, v)
		if err != nil {
			return err
		}
		return tell(out)
	}
}

// Handle returns a handler of streams that answers each call with the Answer of its name.
func (ps *Peers) Handle(answers map[string]Answer) func(context.Context, mux.Peer, net.Conn) {
	short, long := make(chan struct{}, answersMax), make(chan struct{}, lastingAnswersMax) // semaphores
	return func(ctx context.Context, p mux.Peer, c net.Conn) {
		tell := func(a answer) error {
			if err := c.SetDeadline(time.Now().Add(AnswerWait)); err != nil {
				return err
			}
			return json.NewEncoder(c).Encode(a)
		}
		var q call
		err := c.SetDeadline(time.Now().Add(AnswerWait))
		if err == nil {
			err = json.NewDecoder(io.LimitReader(c, answerBytesMax)).Decode(&q)
		}
		if err != nil {
			ps.cfg.Log.Debug("call not read", "peer", p.ID, "err", err)
			return
		}
		slots := short
		if lasting[q.Name] {
			slots = long
		}
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			if f, known := answers[q.Name]; known {
				err = f(ctx, q.In, func(out any) error {
					b, err := json.Marshal(out)
					if err != nil {
						return err
					}
					return tell(answer{Out: b})
				})
			} else { // the peer runs a later version
				err = api.Errorf(http.StatusNotFound, 1, "node %s %s %.40q", ps.cfg.Self, unknownCall, q.Name)
			}
		default:
			err = tooManyCalls(ps.cfg.Self)
		}
		if err == nil {
			return
		}
		failure, ok := errors.AsType[*api.Error](err)
		if !ok {
			failure = &api.Error{Exit: 1, Text: err.Error()}
		}
		if err := tell(answer{Error: failure}); err != nil {
			ps.cfg.Log.Debug("answer not sent", "peer", p.ID, "call", q.Name, "err", err)
		}
	}
}

// unknownCall is how the nodes of all releases say that they have no Answer of a name.
const unknownCall = "knows no call"

// Unknown reports whether a call failed since the node runs a release that does not have it.
func Unknown(err error) bool {
	refused, ok := errors.AsType[*api.Error](err)
	return ok && strings.Contains(refused.Text, unknownCall)
}

// Ask calls a node, which may be this one, and hands each answer to each. An *api.Error says why the node refused or failed.
// After any other error the node may or may not have done what was asked. Ask has no timeout of its own.
func (ps *Peers) Ask(ctx context.Context, to topology.NodeID, name string, in any, each func(json.RawMessage) error) error {
	b, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("ask %s: %w", name, err)
	}
	c, err := ps.open(ctx, to, name)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })() // reads and writes then fail
	lost := func(err error) error {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return fmt.Errorf("ask %s of %s: %w", name, to, err)
	}
	if err := json.NewEncoder(c).Encode(call{name, b}); err != nil {
		return lost(err)
	}
	limited := &io.LimitedReader{R: c}
	dec := json.NewDecoder(limited)
	for {
		var a answer
		limited.N = answerBytesMax
		switch err := dec.Decode(&a); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return lost(err)
		case a.Error != nil:
			a.Error.Status = http.StatusBadGateway
			return a.Error
		}
		if err := each(a.Out); err != nil {
			return err
		}
	}
}

// AskOne is Ask for a call with a single answer.
func AskOne[Out any](ctx context.Context, ps *Peers, to topology.NodeID, name string, in any) (out Out, err error) {
	told := false
	err = ps.Ask(ctx, to, name, in, func(b json.RawMessage) error {
		told = true
		return json.Unmarshal(b, &out)
	})
	if err == nil && !told {
		err = fmt.Errorf("ask %s of %s: there is no answer", name, to)
	}
	return out, err
}

// AskAll calls nodes at the same time, each for a single answer. It returns the answers by node, and sorted the nodes that
// failed or took longer than wait.
func AskAll[Out any](ctx context.Context, ps *Peers, ids []topology.NodeID, name string, in any, wait time.Duration) (
	outs map[topology.NodeID]Out, silent []topology.NodeID,
) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	outs = make(map[topology.NodeID]Out)
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, id := range ids {
		group.Go(func() { // ended by wait
			out, err := AskOne[Out](ctx, ps, id, name, in)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				ps.cfg.Log.Debug("node does not answer", "peer", id, "call", name, "err", err)
				silent = append(silent, id)
				return
			}
			outs[id] = out
		})
	}
	group.Wait()
	slices.Sort(silent)
	return outs, silent
}

// Roster returns the ids of all nodes in the roster.
func (ps *Peers) Roster() (ids []topology.NodeID) {
	for _, node := range ps.cfg.State().Roster {
		ids = append(ids, node.ID)
	}
	return ids
}

const (
	// followersMax is how many clients may follow logs or records through one node. It leaves room for replays, and for the calls of
	// clients that have just gone.
	followersMax = mux.LastingMax * 2 / 3
	// lastingAnswersMax is how many lasting calls a node answers at once: the followers of eight nodes.
	lastingAnswersMax = 8 * followersMax
)

// lasting names the calls that last as long as a client watches. They have connections and limits of their own at both ends, so that no
// other call is refused or waits because of them.
var lasting = map[string]bool{"logs": true, "peek": true, "end": true, "dead/replay": true}

// open opens the stream of a call.
func (ps *Peers) open(ctx context.Context, to topology.NodeID, name string) (net.Conn, error) {
	if !lasting[name] {
		return ps.cfg.Mux.Open(ctx, to, ps.cfg.AddrOf(to), mux.KindCall)
	}
	c, err := ps.cfg.Mux.OpenLasting(ctx, to, ps.cfg.AddrOf(to))
	if errors.Is(err, mux.ErrTooManyCalls) {
		err = tooManyCalls(to)
	}
	return c, err
}

func tooManyCalls(id topology.NodeID) error {
	return api.Unavailable.Errorf("node %s has too many calls at once: try again", id)
}
