package wait

import "context"

// Until calls done at once, and again after each change, until it reports true. If ctx ends first, Until returns the cause. changed
// returns a channel that the next change closes; Until calls it before done, so it misses no change.
func Until(ctx context.Context, changed func() <-chan struct{}, done func() bool) error {
	for next := changed(); !done(); next = changed() {
		if err := For(ctx, next); err != nil {
			return err
		}
	}
	return nil
}
