package connector

// This file has what a node does for a sink with {input}, and for its tap. Package file/perinput explains how the two cooperate.

import (
	"context"

	"weir/stream"
)

// A Publisher is a sink whose outputs become complete after their records were acked.
type Publisher interface {
	// PublishOutputs runs concurrently with the sink's other methods, until ctx is done or the sink has failed.
	PublishOutputs(ctx context.Context) error
}

type firstIDKey struct{}

// WithFirstID tells a tap that is being opened the Source, Gen and Seq that the reader's first record will get.
func WithFirstID(ctx context.Context, id stream.ID) context.Context {
	return context.WithValue(ctx, firstIDKey{}, id)
}

// FirstID returns the value of WithFirstID, or the zero value.
func FirstID(ctx context.Context) stream.ID {
	id, _ := ctx.Value(firstIDKey{}).(stream.ID)
	return id
}
