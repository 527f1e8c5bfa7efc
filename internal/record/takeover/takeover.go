// Package takeover keeps records that have not started within the reach of all nodes of their role. A handler reports how
// many it can work on, and returns one for which it is not ready or has no free process. The inlet and the sender do not
// count that as a failure of the record or of the node.
package takeover

import (
	"context"
	"errors"
)

// ErrLoading is in the chain of the stream.Retry with which a handler returns a record.
var ErrLoading = errors.New("the function is still loading")

type checkKey struct{}

// WithCheck returns a context for handlers, in which IsPossible calls hasOtherNodes.
func WithCheck(ctx context.Context, hasOtherNodes func() bool) context.Context {
	return context.WithValue(ctx, checkKey{}, hasOtherNodes)
}

// IsPossible reports whether other nodes could take a record without a key from the handler whose context is ctx.
func IsPossible(ctx context.Context) bool {
	hasOtherNodes, ok := ctx.Value(checkKey{}).(func() bool)
	return ok && hasOtherNodes()
}
