package peers

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
	"weir/topology"
)

const (
	// FollowEvery is how often Follow looks for nodes that are new in the roster. It is also how often Await, at the other
	// end of the RPC, sends an empty keep-alive response to detect a caller that has disconnected.
	FollowEvery = time.Second
	// FollowedMax is the maximum number of values that Follow buffers for a slow client. Further values are dropped and
	// counted. Follow cannot stop reading instead, because that would block other calls to the same peers.
	FollowedMax = 1024
)

// followBuffer holds the values received from peers until the client consumes them.
type followBuffer[T any] struct {
	mu      sync.Mutex
	values  []T
	dropped uint64        // values dropped since the last takeAll
	ready   chan struct{} // capacity 1; signaled after each add
}

func (f *followBuffer[T]) add(v T) {
	f.mu.Lock()
	if len(f.values) < FollowedMax {
		f.values = append(f.values, v)
	} else {
		f.dropped++
	}
	f.mu.Unlock()
	wait.Notify(f.ready)
}

func (f *followBuffer[T]) takeAll() (values []T, dropped uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	values, dropped = f.values, f.dropped
	f.values, f.dropped = nil, 0
	return values, dropped
}

// Follow receives a stream of values, such as log lines, from each node in the roster, and merges these streams for a
// client of weir logs or weir peek. It sends request to each node in the RPC rpcName, and passes the values to deliver as
// they arrive, along with the number that it had to drop.
//
// If forever is set, Follow also calls nodes that join or come back, and runs until ctx is done. Otherwise it returns
// after the last response. It fails if this node or a peer has reached its limit of concurrent Follow calls.
func Follow[T any](ctx context.Context, ps *Peers, rpcName string, request any, forever bool, deliver func(values []T, dropped uint64) error) error {
	select {
	case ps.followSemaphore <- struct{}{}:
		defer func() { <-ps.followSemaphore }()
	default:
		return api.Busy.Errorf(
			"%d other clients are following logs or records through node %s: try again, or use another node", maxFollowClients, ps.cfg.Self)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	f := followBuffer[T]{ready: make(chan struct{}, 1)}
	calling := make(map[topology.NodeID]bool)
	callDone := make(chan topology.NodeID) // receives the ID of a node whose call has ended
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel(nil)
	callNewNodes := func() {
		for _, id := range ps.Roster() {
			if calling[id] {
				continue
			}
			calling[id] = true
			group.Go(func() { // stopped by cancel
				// Ask makes the RPC, and passes each response, a JSON array of values, to the function.
				err := ps.Ask(ctx, id, rpcName, request, func(b json.RawMessage) error {
					var vs []T
					err := json.Unmarshal(b, &vs)
					for _, v := range vs {
						f.add(v)
					}
					return err
				})
				// An error of the class Busy means that the peer has reached its limit. The class is recognized by its exit code.
				if apiErr, ok := errors.AsType[*api.Error](err); ok && apiErr.Exit == api.Busy.Exit {
					cancel(err) // fail, or the client would silently miss all of this node's values
					return
				} else if err != nil {
					ps.cfg.Log.Debug("call ended early", "peer", id, "call", rpcName, "err", err)
				}
				select {
				case callDone <- id:
				case <-ctx.Done():
				}
			})
		}
	}
	callNewNodes()
	tick := time.Tick(FollowEvery)
	for pending := len(calling); pending > 0 || forever; {
		select {
		case <-f.ready:
		case id := <-callDone:
			pending--
			if forever {
				delete(calling, id)
			}
			continue
		case <-tick:
			if forever {
				callNewNodes()
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := deliver(f.takeAll()); err != nil {
			return err
		}
	}
	return deliver(f.takeAll())
}

// Await is for the RPC handlers that Follow calls. It blocks until valuesAdded is closed, which signals that the handler
// has more to send. Meanwhile it sends empty keep-alive responses, which fail once the caller has disconnected.
func Await(ctx context.Context, valuesAdded <-chan struct{}, send func(any) error) error {
	tick := time.Tick(FollowEvery)
	for {
		select {
		case <-valuesAdded:
			return nil
		case <-tick:
			if err := send([]json.RawMessage{}); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
