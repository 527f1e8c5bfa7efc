// Package peers implements remote procedure calls between nodes. A call consists of a name and one JSON argument. The
// peer responds with any number of JSON values on the same stream:
//
//	caller → {"name": "dead/list", "in": {…}}
//	peer   → {"out": {…}}, …, then {"error": {…}} if the call failed, then the end of the stream
//
// The functions whose names begin with Ask make calls, and an Answer is the handler that serves one.
//
// Most calls are short. Long-running calls have their own connections and limits. The function Follow makes such calls
// to all nodes, in order to stream their logs or records to a client.
//
// A handler runs in the goroutine of its stream. AskAll and Follow start one goroutine for each peer, and wait for
// all of them.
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
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
	"weir/node/api"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// maxMessageBytes limits the size of a request and of each response. The largest message carries a dead letter: a
	// record with buffers in base64, with its headers and its failure reason.
	maxMessageBytes = docbuffer.MaxRecordBytes/3*4 + 1<<20
	// maxShortCalls is how many short calls a node serves concurrently. It allows for all other nodes requesting this node's
	// status report at the same time.
	maxShortCalls = 256
	// AnswerWait is the I/O timeout of the node that serves a call: how long the caller may take to send its request, and
	// to read each response. It allows for the largest message on a slow connection.
	AnswerWait = 30 * time.Second
)

// Answer is the handler of a call. It calls send once for each response. send blocks while the peer is not reading,
// and fails if the peer has disconnected. ctx is canceled when the connection closes.
type Answer func(ctx context.Context, in json.RawMessage, send func(any) error) error

type callRequest struct {
	Name string          `json:"name"`
	In   json.RawMessage `json:"in,omitempty"`
}

type callResponse struct {
	Out   json.RawMessage `json:"out,omitempty"`
	Error *api.Error      `json:"error,omitempty"` // set only in the last response
	Code  reasoncode.Code `json:"code,omitempty"`  // classifies Error
}

// Config holds the parts of a node that Peers uses.
type Config struct {
	Self   topology.NodeID
	Mux    *mux.Mux // the QUIC transport
	AddrOf func(topology.NodeID) string
	State  func() *state.State
	Log    *slog.Logger
}

// Peers is both the client and the server for calls between nodes. It is safe for concurrent use.
type Peers struct {
	cfg             Config
	followSemaphore chan struct{} // semaphore that limits concurrent calls of Follow
}

// New returns the Peers of a node.
func New(cfg Config) *Peers { return &Peers{cfg, make(chan struct{}, maxFollowClients)} }

// Once returns a handler that responds exactly once. The handler decodes the call's argument, passes it to f, and sends
// the result.
func Once[In, Out any](f func(context.Context, In) (Out, error)) Answer {
	return func(ctx context.Context, in json.RawMessage, send func(any) error) error {
		var v In
		if err := json.Unmarshal(in, &v); err != nil {
			return api.BadRequest.Errorf("the call has the wrong arguments: %v", err)
		}
		out, err := f(ctx, v)
		if err != nil {
			return err
		}
		return send(out)
	}
}

// Handle returns a stream handler for the mux that dispatches each call to the entry of handlers with the call's name.
// Calls above the concurrency limit are rejected, not queued.
func (ps *Peers) Handle(handlers map[string]Answer) func(context.Context, mux.Peer, net.Conn) {
	short, long := make(chan struct{}, maxShortCalls), make(chan struct{}, maxLongCalls) // semaphores
	return func(ctx context.Context, p mux.Peer, c net.Conn) {
		send := func(resp callResponse) error {
			if err := c.SetDeadline(time.Now().Add(AnswerWait)); err != nil {
				return err
			}
			return json.NewEncoder(c).Encode(resp)
		}
		var req callRequest
		err := c.SetDeadline(time.Now().Add(AnswerWait))
		if err == nil {
			err = json.NewDecoder(io.LimitReader(c, maxMessageBytes)).Decode(&req)
		}
		if err != nil {
			ps.cfg.Log.Debug("call not read", "peer", p.ID, "err", err)
			return
		}
		semaphore := short
		if longRunningCalls[req.Name] {
			semaphore = long
		}
		select {
		case semaphore <- struct{}{}:
			defer func() { <-semaphore }()
			if f, known := handlers[req.Name]; known {
				err = f(ctx, req.In, func(out any) error {
					b, err := json.Marshal(out)
					if err != nil {
						return err
					}
					return send(callResponse{Out: b})
				})
			} else { // the caller runs a newer release
				err = fmt.Errorf("node %s knows no call %.40q", ps.cfg.Self, req.Name)
			}
		default:
			err = tooManyCallsError(ps.cfg.Self)
		}
		if err == nil {
			return
		}
		failure, ok := errors.AsType[*api.Error](err)
		if !ok {
			failure = &api.Error{Exit: 1, Text: err.Error()}
		}
		if err := send(callResponse{Error: failure, Code: reasoncode.Of(err)}); err != nil {
			ps.cfg.Log.Debug("response not sent", "peer", p.ID, "call", req.Name, "err", err)
		}
	}
}

// Ask makes the named call to a node, which may be this one, and passes every response to each. An *api.Error means
// that the node rejected the call or that its handler failed. After any other error, the call may or may not have
// been executed. Ask has no timeout of its own.
func (ps *Peers) Ask(ctx context.Context, to topology.NodeID, name string, in any, each func(json.RawMessage) error) error {
	b, err := json.Marshal(in)
	if err == nil {
		// The request ends without a newline. The handler may leave that unread, and a call to this node has no buffer for it.
		b, err = json.Marshal(callRequest{name, b})
	}
	if err != nil {
		return fmt.Errorf("request %s: %w", name, err)
	}
	c, err := ps.openStream(ctx, to, name)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })() // unblocks reads and writes
	wrapErr := func(err error) error {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return fmt.Errorf("request %s to %s: %w", name, to, err)
	}
	if _, err := c.Write(b); err != nil {
		return wrapErr(err)
	}
	limited := &io.LimitedReader{R: c}
	dec := json.NewDecoder(limited)
	for {
		var resp callResponse
		limited.N = maxMessageBytes
		switch err := dec.Decode(&resp); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return wrapErr(err)
		case resp.Error != nil:
			resp.Error.Status = http.StatusBadGateway
			if resp.Code != "" && resp.Code != reasoncode.Other {
				return reasoncode.Wrap(resp.Code, resp.Error)
			}
			return resp.Error
		}
		if err := each(resp.Out); err != nil {
			return err
		}
	}
}

// AskOne is like Ask, for a call that has a single response.
func AskOne[Out any](ctx context.Context, ps *Peers, to topology.NodeID, name string, in any) (out Out, err error) {
	responded := false
	err = ps.Ask(ctx, to, name, in, func(b json.RawMessage) error {
		responded = true
		return json.Unmarshal(b, &out)
	})
	if err == nil && !responded {
		err = fmt.Errorf("request %s to %s: there is no response", name, to)
	}
	return out, err
}

// WithTimeout limits a call to a node. A distant node gets more time than timeout. The empty ID stands for the most
// distant one.
func (ps *Peers) WithTimeout(ctx context.Context, to topology.NodeID, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, timeout+ps.cfg.Mux.PathSlack(to))
}

// AskAll makes a single-response call to several nodes concurrently. It returns the responses by node, and a sorted
// list of the nodes that failed or did not respond within timeout, as WithTimeout extends it.
func AskAll[Out any](ctx context.Context, ps *Peers, ids []topology.NodeID, name string, in any, timeout time.Duration) (
	responses map[topology.NodeID]Out, failed []topology.NodeID,
) {
	responses = make(map[topology.NodeID]Out)
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, id := range ids {
		group.Go(func() { // bounded by timeout
			ctx, cancel := ps.WithTimeout(ctx, id, timeout)
			defer cancel()
			out, err := AskOne[Out](ctx, ps, id, name, in)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				ps.cfg.Log.Debug("node does not respond", "peer", id, "call", name, "err", err)
				failed = append(failed, id)
				return
			}
			responses[id] = out
		})
	}
	group.Wait()
	slices.Sort(failed)
	return responses, failed
}

// Roster returns the IDs of all nodes in the roster.
func (ps *Peers) Roster() (ids []topology.NodeID) {
	for _, node := range ps.cfg.State().Roster {
		ids = append(ids, node.ID)
	}
	return ids
}

const (
	// maxFollowClients is how many clients may stream logs or records through one node with Follow. Each of them needs a
	// long-running stream to every peer, and the transport allows mux.LastingMax such streams per peer. Clients may use two
	// thirds of those. The rest is for dead-letter replays, and for the calls of clients that have just disconnected.
	maxFollowClients = mux.LastingMax * 2 / 3
	// maxLongCalls is how many long-running calls a node serves concurrently: enough for the Follow clients of eight nodes.
	maxLongCalls = 8 * maxFollowClients
)

// longRunningCalls lists the calls that stay open for as long as a client is watching. They stream a node's logs, stream
// copies of the records on an edge ("peek"), wait for a node to exit ("end"), or replay dead letters. They have their own
// connections and limits at both ends, so that they never cause a short call to be rejected or delayed.
var longRunningCalls = map[string]bool{"logs": true, "peek": true, "end": true, "dead/replay": true}

// openStream opens the stream for a call, on the connection that suits its duration.
func (ps *Peers) openStream(ctx context.Context, to topology.NodeID, name string) (net.Conn, error) {
	if !longRunningCalls[name] {
		return ps.cfg.Mux.Open(ctx, to, ps.cfg.AddrOf(to), mux.KindCall)
	}
	c, err := ps.cfg.Mux.OpenLasting(ctx, to, ps.cfg.AddrOf(to)) // opens a long-running stream
	if errors.Is(err, mux.ErrTooManyCalls) {
		err = tooManyCallsError(to)
	}
	return c, err
}

func tooManyCallsError(id topology.NodeID) error {
	return api.Unavailable.Errorf("node %s has too many concurrent requests: try again", id)
}
