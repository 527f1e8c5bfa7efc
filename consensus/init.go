package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"weir/internal/base/wait"

	"golang.org/x/sync/errgroup"
)

const (
	// initSeedWait is how long Init waits for the answer of a seed: a handshake, a greeting and a frame on a slow network.
	initSeedWait = time.Second
	// initAgain is the pause before the seeds are asked again, while another node may make the cluster.
	initAgain = 50 * time.Millisecond
)

// ErrInitialised says that there is a log already.
var ErrInitialised = errors.New("there is a cluster already")

// Init makes a cluster of this node, which other nodes can join. First it asks the seeds and others, as host:port. If this node
// or one that answers belongs to a log, Init returns ErrInitialised.
//
// If Init runs on two nodes at once, only one makes a cluster. If they cannot reach each other, both do, and the two clusters
// refuse each other from then on.
func (c *Consensus) Init(ctx context.Context, others ...string) (logID uint64, err error) {
	if err := c.uninitialised(); err != nil {
		return 0, err
	}
	defer c.making.Store(0)
	if err := c.awaitTurn(ctx, slices.Concat(c.seeds, others)); err != nil {
		return 0, err
	}
	made := make(chan error, 1)
	select {
	case c.inits <- made:
		err = <-made // Run answers at once
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return 0, err
	}
	s, err := c.waitUntil(ctx, func(s *State) bool { return s.LogID != 0 })
	if err != nil {
		return 0, err
	}
	return s.LogID, nil
}

// awaitTurn returns when no other node that answers makes a cluster. Each node announces a random number before it asks the
// others, so at least one of two sees the other. The node with the lower number withdraws it, and the other one waits for that.
func (c *Consensus) awaitTurn(ctx context.Context, addrs []string) error {
	number := 1 + rand.Uint64N(math.MaxUint64)
	for announced := true; ; {
		if announced {
			c.making.Store(number)
		} else {
			c.making.Store(0)
		}
		other, err := c.askOthers(ctx, addrs, number)
		if err != nil || announced && other == 0 {
			return err
		}
		announced = other < number
		if wait.Sleep(ctx, initAgain) != nil {
			return fmt.Errorf("%w: another node makes it at this moment", ErrInitialised)
		}
	}
}

// askOthers returns the highest number that a node at addrs announces, or an error if one of them belongs to a log.
func (c *Consensus) askOthers(ctx context.Context, addrs []string, own uint64) (highest uint64, err error) {
	numbers := make([]uint64, len(addrs))
	group, asking := errgroup.WithContext(ctx)
	for i, addr := range addrs {
		group.Go(func() error { // ended by initSeedWait
			asking, cancel := context.WithTimeout(asking, initSeedWait)
			defer cancel()
			f, err := c.firstFrame(asking, peer{addr: addr})
			switch {
			case err != nil:
			case f.LogID != 0:
				return fmt.Errorf("%w: the node at %s belongs to log %016x, and this one is about to join it",
					ErrInitialised, addr, f.LogID)
			case f.Making != own: // a node may be its own seed
				numbers[i] = f.Making
			}
			return nil
		})
	}
	err = group.Wait()
	return slices.Max(append(numbers, 0)), err
}

// initHere is the part of Init that runs in Run's goroutine.
func (c *Consensus) initHere(ctx context.Context) error {
	if err := c.uninitialised(); err != nil {
		return err
	}
	if c.vote() != nil {
		return fmt.Errorf("%w: this node is being made one of its voters", ErrInitialised)
	}
	return c.startVoter(ctx, true)
}

func (c *Consensus) uninitialised() error {
	if s := c.State(); s.LogID != 0 {
		return fmt.Errorf("%w: this node belongs to log %016x", ErrInitialised, s.LogID)
	}
	defer c.forming.writing.take()() // A ballot that came before Init announced its number may still be written.
	if c.forming.bound() {
		return fmt.Errorf("%w: the nodes with --expect make it at this moment", ErrInitialised)
	}
	return nil
}
