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
	// FollowEvery is how often Follow asks new nodes, and how often Await sends an empty answer to learn whether the caller is
	// still there.
	FollowEvery = time.Second
	// FollowedMax is how many values wait for a slow client. More are dropped and counted: if Follow stopped reading, the peers'
	// other calls would wait too.
	FollowedMax = 1024
)

// followed holds the answers of peers until the client takes them.
type followed[T any] struct {
	mu     sync.Mutex
	told   []T
	missed uint64        // dropped
	some   chan struct{} // a flag: there are values
}

func (f *followed[T]) add(v T) {
	f.mu.Lock()
	if len(f.told) < FollowedMax {
		f.told = append(f.told, v)
	} else {
		f.missed++
	}
	f.mu.Unlock()
	wait.Notify(f.some)
}

func (f *followed[T]) take() (told []T, missed uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	told, missed = f.told, f.missed
	f.told, f.missed = nil, 0
	return told, missed
}

// Follow calls all nodes of the roster, and hands their answers to tell as they come, with the number of those it had to drop.
// If forever is set, it also calls nodes that join or come back, until ctx is done. Otherwise it returns after the last answer.
// It fails if this node or another has no room for one more follower.
func Follow[T any](ctx context.Context, ps *Peers, name string, in any, forever bool, tell func(told []T, missed uint64) error) error {
	select {
	case ps.followers <- struct{}{}:
		defer func() { <-ps.followers }()
	default:
		return api.Busy.Errorf(
			"%d others follow logs or records through node %s: try again, or ask another node", followersMax, ps.cfg.Self)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	f := followed[T]{some: make(chan struct{}, 1)}
	asked := make(map[topology.NodeID]bool)
	ended := make(chan topology.NodeID) // the call of that node
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel(nil)
	ask := func() {
		for _, id := range ps.Roster() {
			if asked[id] {
				continue
			}
			asked[id] = true
			group.Go(func() { // ended by cancel
				err := ps.Ask(ctx, id, name, in, func(b json.RawMessage) error {
					var vs []T
					err := json.Unmarshal(b, &vs)
					for _, v := range vs {
						f.add(v)
					}
					return err
				})
				if refused, ok := errors.AsType[*api.Error](err); ok && refused.Exit == api.Busy.Exit {
					cancel(err) // the client would miss all that this node has to tell
					return
				} else if err != nil {
					ps.cfg.Log.Debug("call ended early", "peer", id, "call", name, "err", err)
				}
				select {
				case ended <- id:
				case <-ctx.Done():
				}
			})
		}
	}
	ask()
	tick := time.Tick(FollowEvery)
	for left := len(asked); left > 0 || forever; {
		select {
		case <-f.some:
		case id := <-ended:
			left--
			if forever {
				delete(asked, id)
			}
			continue
		case <-tick:
			if forever {
				ask()
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := tell(f.take()); err != nil {
			return err
		}
	}
	return tell(f.take())
}

// Await waits until more is closed. Meanwhile it sends empty answers, which fail when the caller has gone.
func Await(ctx context.Context, more <-chan struct{}, tell func(any) error) error {
	tick := time.Tick(FollowEvery)
	for {
		select {
		case <-more:
			return nil
		case <-tick:
			if err := tell([]json.RawMessage{}); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
