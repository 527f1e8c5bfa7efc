package s3

import (
	"context"
	"time"

	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/s3/s3config"
	"weir/stream"
)

var _ perrecord.NamingSink = (*recordObjectSink)(nil)

// OutputRoot returns the address of the bucket.
func (s *recordObjectSink) OutputRoot() string { return "s3://" + s.bucket.Name + "/" }

// OutputName returns the key of a record's object.
func (s *recordObjectSink) OutputName(r *stream.Record) (string, error) {
	prefix, name, err := s3config.RecordObjectKey(s.nameExpander, r, time.Now())
	return prefix + name, err
}

// HasOutput reports whether an object may exist. It returns true if the store does not tell, as for a user who may only
// write.
func (s *recordObjectSink) HasOutput(ctx context.Context, key string) bool {
	metadata, err := s.bucket.GetMetadata(ctx, key)
	return err != nil || metadata != nil
}
