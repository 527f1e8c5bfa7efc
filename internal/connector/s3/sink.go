package s3

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/store"
	"weir/internal/urltemplate"
	"weir/stream"
)

// SinkConfig says where a sink stores objects. Address is needed.
type SinkConfig struct {
	// Address is s3://BUCKET/KEY. With {n} in the key, objects follow each other as the files of a series do. Otherwise each record is
	// an object, and the key has the placeholders of write.CheckFileName. Both may have {date}.
	Address string
	Size    int64         // the most bytes of an object of a series, unless it has only one line; 0 = 128 MiB
	Every   time.Duration // the period of such an object; 0 = a minute
	Header  string        // its first line; "" = none
	Role    string        // tells this sink from others that write to the same address
	Log     *slog.Logger  // nil = discard

	time string // as in fileseries.NewNamer
	zone fileseries.Zone
	own  bool // No other node has this address.
}

// objectsAtOnce is how many objects of single records are uploaded at once: each takes a round trip, whatever its size.
const objectsAtOnce = 16

// NewSink returns a sink that stores objects with the settings of the AWS_* variables and files. It sends nothing before the first record.
// Several sinks may write to one address.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	bucket, key, err := openBucket(cfg.Address, cfg.own)
	if err != nil {
		return nil, err
	}
	if (fileseries.Series{Name: key}).Numbered() {
		return newObjectSeries(bucket, key, cfg), nil
	}
	return &namedObjects{
		bucket: bucket, namer: fileseries.NewNamer(key, cfg.time, fileseries.PathAlphabet).WithZone(cfg.zone), format: write.FormatOf(key, ""), names: write.NewCollisionDetector(cfg.Log),
	}, nil
}

// openBucket returns the bucket and the key of an address.
func openBucket(address string, own bool) (Bucket, string, error) {
	at, err := urltemplate.ParseS3(address)
	if err != nil {
		return Bucket{}, "", &stream.ConfigError{Err: err}
	}
	client, err := NewClient()
	return Bucket{Client: client, Name: at.Bucket, Own: own}, at.Key, err
}

// namedObjects stores each record as an object, which replaces the one that had the key. So a record that comes twice is the same object.
type namedObjects struct {
	store.NoDedup
	bucket Bucket
	namer  *fileseries.Namer
	format write.Format
	names  write.CollisionDetector
}

// Write stores the objects.
func (s *namedObjects) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	today := time.Now()
	bodies := make(map[string][]byte, len(rs)) // Of several records with one key, only the last one is written.
	for i := range rs {
		prefix, name, err := keyOf(s.namer, &rs[i], today)
		if err != nil {
			return stream.Poison(err)
		}
		bodies[prefix+name] = rs[i].Body
		s.names.Observe("s3://"+s.bucket.Name+"/"+prefix, name, rs[i].ID)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(objectsAtOnce)
	for key, body := range bodies {
		if ctx.Err() != nil {
			g.Go(func() error { return context.Cause(ctx) })
			break
		}
		body = s.format.CompressFile(body)
		g.Go(func() error { return s.bucket.Put(ctx, Upload{Key: key, Body: [][]byte{body}, Replace: true}) })
	}
	err := g.Wait()
	if errors.Is(err, ErrObjectRejected) {
		return stream.Poison(err)
	}
	return err
}

// keyOf returns the key of the object that a record is, in two parts.
func keyOf(namer *fileseries.Namer, r *stream.Record, now time.Time) (prefix, name string, _ error) {
	key, err := namer.Name(r.Body, now)
	if err != nil {
		return "", "", err
	}
	prefix, template := SplitObjectKey(string(key)) // No record can lead out of the prefix.
	name, err = write.ExpandFileName(template, r)
	if err == nil && !utf8.ValidString(name) {
		err = fmt.Errorf("its object cannot be called %q, which is not UTF-8", name)
	}
	return prefix, name, err
}

// NewRecordKeyValidator returns those of a sink that stores each record as an object.
func NewRecordKeyValidator(address string, env connector.SinkEnv) connector.RejectFunc {
	at, err := urltemplate.ParseS3(env.ExpandNode(address))
	if err != nil || strings.Contains(at.Key, "${") { // It has a variable without a value.
		return nil
	}
	namer := fileseries.NewNamer(at.Key, env.Time, fileseries.PathAlphabet)
	return connector.RejectWholeRecord(func(r *stream.Record) error {
		_, _, err := keyOf(namer, r, time.Now())
		return err
	})
}

func (s *namedObjects) Close() error {
	s.bucket.Client.Close()
	return nil
}

// SplitObjectKey returns the directories at the start of a key that no record names, and the rest.
func SplitObjectKey(key string) (prefix, name string) {
	masked := strings.NewReplacer("{date}", "------", "{node}", "------").Replace(key)
	before, _, _ := strings.Cut(masked, "{")
	at := strings.LastIndex(before, "/") + 1
	return key[:at], key[at:]
}
