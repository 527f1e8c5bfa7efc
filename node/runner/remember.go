package runner

import (
	"context"
	"errors"
	"time"

	"weir/internal/responsecache"
)

var errNoPlace = errors.New("it has remember, which needs a node with --data-dir, and none of an older release")

// remember gives the handler of a role with Remembers its store.
func (c *common) remember(key Key, cfg Role) error {
	h, ok := cfg.Handler.(interface{ Remember(answer.Opener) })
	if !ok || !cfg.Remembers {
		return nil
	}
	open := func(decider [16]byte, maxAge time.Duration) answer.Memory {
		return c.Answers.Memory(key.Pipeline, key.Role, decider, maxAge)
	}
	if c.Answers == nil || open([16]byte{}, 0) == nil {
		return errNoPlace
	}
	h.Remember(open)
	return nil
}

// ForgetAnswers drops the remembered answers of a role, and those of the deciders. It waits through an outage of the store.
func (rn *Runner) ForgetAnswers(ctx context.Context, key Key, deciders ...[16]byte) error {
	return rn.Answers.Forget(ctx, key.Pipeline, key.Role, deciders...)
}
