package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/urltemplate"
	"weir/stream"
)

// openParts returns the sink of numbered objects that are named by their lines, or encoded.
func openParts(address string, env connector.SinkEnv) (stream.Sink, error) {
	bucket, key, err := openBucket(env.ExpandNode(address), strings.Contains(address, "{node}"))
	if err != nil {
		return nil, err
	}
	env.Rotate.Size = cmp.Or(env.Rotate.Size, objectSizeDefault)
	objects := &numberedObjects{bucket: bucket, names: fileseries.Series{Name: key}, ofAll: fileseries.Series{Name: address}, store: NewStore(bucket.Client, env.Log)}
	return write.NewPartitionedObjectSink(file.NewPartsConfig(key, env), address, objects), nil
}

// numberedObjects implements write.ObjectStore.
type numberedObjects struct {
	bucket Bucket
	names  fileseries.Series
	ofAll  fileseries.Series // the addresses, with those of other nodes
	store  *Store
	listed bool

	mu   sync.Mutex
	last int64
}

// Last lists the series at its first call.
func (o *numberedObjects) Last(ctx context.Context) (last int64, err error) {
	if !o.listed {
		numberOf := o.names.Numbers()
		err = o.bucket.ListKeys(ctx, o.names.Prefix(), "", func(key string) bool {
			last = max(last, numberOf(key))
			return true
		})
		o.listed = err == nil
	}
	return o.taken(last), err
}

// InspectNewest lists the series of all nodes.
func (o *numberedObjects) InspectNewest(ctx context.Context, look write.InspectFunc) error {
	prefix, _, _ := strings.Cut(o.ofAll.Prefix(), "{node}")
	at, err := urltemplate.ParseS3(prefix)
	if err != nil {
		return err
	}
	var newest read.Object
	numberOf, highest := o.ofAll.Numbers(), int64(0)
	err = o.bucket.objects(ctx, at.Key, "", func(_ string, object read.Object) bool {
		if n := numberOf(object.Path); n > highest {
			newest = object
			highest = n
		}
		return true
	})
	if err != nil || highest == 0 {
		return err
	}
	body := &objectAt{next: -1, open: func(offset int64) read.Download { return o.store.Open(newest, offset) }, ctx: ctx}
	defer body.close()
	return look(newest.Path, io.NewSectionReader(body, 0, newest.Size))
}

// objectAt reads any bytes of an object during one call of Newest. Reads that follow each other share a request.
type objectAt struct {
	ctx      context.Context
	open     func(offset int64) read.Download
	download read.Download
	next     int64 // the offset of download
}

func (o *objectAt) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset != o.next {
		o.close()
		o.download = o.open(offset)
	}
	for n < len(p) && err == nil {
		var more int
		more, err = o.download.Read(o.ctx, p[n:])
		n += more
	}
	o.next = offset + int64(n)
	return n, err
}

func (o *objectAt) close() {
	if o.download != nil {
		o.download.Close()
	}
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
		key := fileseries.WithNumber(name, number)
		o.taken(number)
		switch there, err := o.bucket.GetMetadata(ctx, key); {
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
		case errors.Is(err, ErrObjectRejected):
			return &stream.ConfigError{Err: fmt.Errorf("%w: choose another address", err)}
		case !errors.Is(err, ErrKeyExists):
			return err
		}
		refused = true
	}
}

func (o *numberedObjects) Close() {
	o.listed = false
	o.bucket.Client.Close()
}
