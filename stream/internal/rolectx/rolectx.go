// Package rolectx defines what the data path puts into the context of a role's code. Functions such as stream.Pace and
// stream.Starved find their implementation there, so package stream need not import the data path.
package rolectx

import (
	"context"
	"time"
)

// key identifies the one value of type T in a context.
type key[T any] struct{}

// With returns a context that carries v.
func With[T any](ctx context.Context, v T) context.Context {
	return context.WithValue(ctx, key[T]{}, v)
}

// Value returns the T that ctx carries, if any.
func Value[T any](ctx context.Context) (T, bool) {
	v, ok := ctx.Value(key[T]{}).(T)
	return v, ok
}

// A Sleeper implements stream.Sleep for a handler.
type Sleeper interface {
	Sleep(ctx context.Context, d time.Duration) error
}

// A Pacer is the rate limit of a handler. Its methods return how long a request with that many lines must wait.
type Pacer interface {
	Reserve(lines int) time.Duration       // for stream.Pace
	ReserveQueued(lines int) time.Duration // for stream.PaceQueued
}

// ChunkStart is the index of a chunk's first line within its block. Only the chunks that run on the block's owner have one.
type ChunkStart int

// A Source implements stream.Starved and stream.AskFlush for a tap's reader.
type Source interface {
	MarkIdle() (done func())
	RequestFlush()
}

// PartStore implements stream.Parts. Its type parameter is stream.Out, which this package cannot import.
type PartStore[Out any] interface {
	Find(first, lines int) (outs []Out, ok bool)
	Add(first, lines int, outs []Out)
}

// OpenParts implements stream.PartsOf. Its type parameters are stream.Record and stream.Out.
type OpenParts[Record, Out any] func(context.Context, *Record) PartStore[Out]
