package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"weir/internal/base/series"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/write"
	"weir/stream"
)

// openParts returns the sink of numbered objects that are named by their lines, or encoded.
func openParts(address string, env connector.SinkEnv) (stream.Sink, error) {
	bucket, key, err := openBucket(env.OnNode(address), strings.Contains(address, "{node}"))
	if err != nil {
		return nil, err
	}
	env.Rotate.Size = cmp.Or(env.Rotate.Size, objectSizeDefault)
	return write.PartObjects(file.PartsOf(key, env), address, &numberedObjects{bucket: bucket, names: series.Series{Name: key}}), nil
}

// numberedObjects implements write.Objects.
type numberedObjects struct {
	bucket Bucket
	names  series.Series
	listed bool

	mu   sync.Mutex
	last int64
}

// Last lists the series at its first call.
func (o *numberedObjects) Last(ctx context.Context) (last int64, err error) {
	if !o.listed {
		numberOf := o.names.Numbers()
		err = o.bucket.Keys(ctx, o.names.Prefix(), "", func(key string) bool {
			last = max(last, numberOf(key))
			return true
		})
		o.listed = err == nil
	}
	return o.taken(last), err
}

// taken notes a number, and returns the highest one.
func (o *numberedObjects) taken(n int64) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.last = max(o.last, n)
	return o.last
}

// Create skips no number, so a second try meets the object of the first. It looks before it uploads, since some stores ignore conditions.
func (o *numberedObjects) Create(ctx context.Context, name string, number int64, token string, body []byte) error {
	for refused := false; ; {
		key := series.WithNumber(name, number)
		o.taken(number)
		switch there, err := o.bucket.Meta(ctx, key); {
		case err != nil || there[metaToken] == token:
			return err
		case there != nil:
			number++
			refused = false
			continue
		case refused:
			return stream.Retry(0, fmt.Errorf("the store says that s3://%s/%s exists, and does not have it", o.bucket.Name, key))
		}
		switch err := o.bucket.Put(ctx, Upload{Key: key, Body: [][]byte{body}, Meta: map[string]string{metaToken: token}}); {
		case errors.Is(err, ErrUnfit):
			return &stream.ConfigError{Err: fmt.Errorf("%w: choose another address", err)}
		case !errors.Is(err, ErrTaken):
			return err
		}
		refused = true
	}
}

func (o *numberedObjects) Close() {
	o.listed = false
	o.bucket.Client.Close()
}
