package sink

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/series"
	"weir/internal/connector/s3"
	"weir/node/spec"
	"weir/stream"
)

// S3Config says where a sink stores objects. Address is needed.
type S3Config struct {
	// Address is s3://BUCKET/KEY. With {n} in the key, objects follow each other as the files of a series do. Otherwise each record is
	// an object, and the key has the placeholders of spec.CheckFileName. Both may have {date}.
	Address string
	Size    int64         // the most bytes of an object of a series, unless it has only one line; 0 = 128 MiB
	Every   time.Duration // the period of such an object; 0 = a minute
	Header  string        // its first line; "" = none
	Role    string        // tells this sink from others that write to the same address
	Log     *slog.Logger  // nil = discard
}

// objectsAtOnce is how many objects of single records are uploaded at once: each takes a round trip, whatever its size.
const objectsAtOnce = 16

// S3 returns a sink that stores objects with the settings of the AWS_* variables and files. It sends nothing before the first record.
// Several sinks may write to one address.
func S3(cfg S3Config) (stream.Sink, error) {
	at, err := s3.Parse(cfg.Address)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	client, err := s3.Connect()
	if err != nil {
		return nil, err
	}
	bucket := s3.Bucket{Client: client, Name: at.Bucket}
	if (series.Series{Name: at.Key}).Numbered() {
		return newObjectSeries(bucket, at.Key, cfg), nil
	}
	s := &namedObjects{bucket: bucket, packing: packingOf(at.Key), names: newNames(cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)))}
	s.prefix, s.name = spec.SplitObjectKey(at.Key)
	return s, nil
}

// namedObjects stores each record as an object, which replaces the one that had the key. So a record that comes twice is the same object.
type namedObjects struct {
	unseen
	bucket       s3.Bucket
	prefix, name string   // of a key; no record can lead out of the prefix
	packing      *packing // nil: the address does not ask for compression
	names        names
}

// Write stores the objects.
func (s *namedObjects) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	today := time.Now()
	prefix, template := series.Series{Name: s.prefix}.Path(today, 0), series.Series{Name: s.name}.Path(today, 0)
	bodies := make(map[string][]byte, len(rs)) // Of several records with one key, only the last one is written.
	for i := range rs {
		name, err := fileName(template, &rs[i])
		if err == nil && !utf8.ValidString(name) {
			err = fmt.Errorf("its object cannot be called %q, which is not UTF-8", name)
		}
		if err != nil {
			return stream.Poison(err)
		}
		bodies[prefix+name] = rs[i].Body
		s.names.remember("s3://"+s.bucket.Name+"/"+prefix, name, rs[i].ID)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(objectsAtOnce)
	for key, body := range bodies {
		if ctx.Err() != nil {
			g.Go(func() error { return context.Cause(ctx) })
			break
		}
		body = packOnce(s.packing, key, body)
		g.Go(func() error { return s.bucket.Put(ctx, s3.Upload{Key: key, Body: [][]byte{body}, Replace: true}) })
	}
	err := g.Wait()
	if errors.Is(err, s3.ErrUnfit) {
		return stream.Poison(err)
	}
	return err
}

func (s *namedObjects) Close() error {
	s.bucket.Client.Close()
	return nil
}

// packOnce compresses a whole file for a key, unless the file is in that format already. p may be nil.
func packOnce(p *packing, key string, body []byte) []byte {
	magic := "\x1f\x8b\x08" // RFC 1952, section 2.3.1
	if strings.HasSuffix(key, ".zst") {
		magic = "\x28\xb5\x2f\xfd" // RFC 8878, section 3.1.1
	}
	if p == nil || bytes.HasPrefix(body, []byte(magic)) {
		return body
	}
	return p.pack(nil, body)
}
