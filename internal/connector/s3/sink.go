package s3

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/store"
	"weir/internal/expr/urltemplate"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

// SinkConfig specifies where and how a sink stores objects. Only Address is required.
type SinkConfig struct {
	// Address is s3://BUCKET/KEY, where KEY is a template. If it contains {n}, a running number, the sink writes a series of
	// numbered objects, like rotated files. Otherwise each record becomes an object, and the key contains placeholders such
	// as {name} or {id} that are filled in from the record. Both forms may contain {date}.
	Address string
	Size    int64         // size limit of a numbered object in bytes, which only a single long line may exceed; 0 means 128 MiB
	Every   time.Duration // rotation interval of numbered objects; 0 means one minute
	Header  string        // first line of each numbered object; "" means none
	Role    string        // distinguishes this sink from others that write to the same address
	Log     *slog.Logger  // nil discards the log

	timeField   string          // JSON field with a record's time for {date} and the like; "" means the wall clock
	zone        fileseries.Zone // time zone of those placeholders
	owner       string          // see Bucket.Owner
	isOnCluster bool            // other machines may have made the files
	exclusive   bool            // no other node writes to this address
}

// maxConcurrentUploads limits the parallel uploads of a recordObjectSink. Each upload takes a round trip, however small
// the object is.
const maxConcurrentUploads = 32

// NewSink returns a sink that stores objects, using the settings from the AWS_* variables and files. It sends no
// request before the first record. Several sinks may write to the same address.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	bucket, key, err := openBucket(cfg.Address, cfg.exclusive)
	if err != nil {
		return nil, err
	}
	if bucket.Owner = cfg.owner; (fileseries.Series{Name: key}).Numbered() {
		return newSeriesSink(bucket, key, cfg), nil
	}
	return &recordObjectSink{
		// Values that fill a placeholder are percent-escaped (PathAlphabet). The key's extension determines the compression, and
		// the objects get no header line.
		bucket: bucket, nameExpander: fileseries.NewNameExpander(key, cfg.timeField, fileseries.PathAlphabet).WithZone(cfg.zone),
		keyTemplate: key, format: textformat.FormatOf(key, ""), keyCollisions: perrecord.NewCollisionDetector(cfg.Log),
		isOnCluster: cfg.isOnCluster,
	}, nil
}

// openBucket creates a client for the bucket of an address, and also returns the key part of the address.
func openBucket(address string, exclusive bool) (Bucket, string, error) {
	addr, err := urltemplate.ParseS3(address)
	if err != nil {
		return Bucket{}, "", &stream.ConfigError{Err: err}
	}
	client, err := NewClient()
	return Bucket{Client: client, Name: addr.Bucket, Own: exclusive}, addr.Key, err // Own: no other node writes the same keys
}

// recordObjectSink stores each record as an object of its own, and overwrites any object with the same key. That makes
// writes idempotent: a record that is delivered twice produces the same object.
type recordObjectSink struct {
	store.NoDedup // the sink stores no dedup set
	bucket        Bucket
	nameExpander  *fileseries.NameExpander // fills in the placeholders for times and JSON fields
	keyTemplate   string
	format        textformat.Format
	keyCollisions perrecord.CollisionDetector // warns if two different records get the same key
	isOnCluster   bool
}

// ConsumesFileRefs implements fileref.Consumer. A key with JSON fields needs the content in memory.
func (s *recordObjectSink) ConsumesFileRefs() bool { return !s.nameExpander.ReadsJSON() }

// delegatesUploads reports whether the node that has made a file may upload it. That node would not compress it.
func (s *recordObjectSink) delegatesUploads() bool { return s.isOnCluster && !s.format.IsCompressed() }

// PrefersFileRefs implements fileref.Uploader. {id} covers a record's body, and so must not depend on how the file travels.
func (s *recordObjectSink) PrefersFileRefs() bool {
	return s.delegatesUploads() && s.ConsumesFileRefs() && !strings.Contains(s.keyTemplate, "{id}")
}

// putFileRef stores the file to which a record refers.
func (s *recordObjectSink) putFileRef(ctx context.Context, key string, header map[string]string) error {
	if s.delegatesUploads() {
		if err := s.bucket.putFromPeer(ctx, key, header); !errors.Is(err, largefile.ErrNoDirectUpload) {
			return err
		}
	}
	return s.bucket.putFileRef(ctx, key, textformat.FormatOf(s.keyTemplate, ""), header)
}

// Write implements stream.Sink. It uploads the records concurrently.
func (s *recordObjectSink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	now := time.Now()
	byKey := make(map[string]*stream.Record, len(records)) // If several records have the same key, only the last is written.
	for i := range records {
		prefix, name, err := s3config.RecordObjectKey(s.nameExpander, &records[i], now)
		if err != nil {
			return stream.Poison(err)
		}
		byKey[prefix+name] = &records[i]
		s.keyCollisions.Observe("s3://"+s.bucket.Name+"/"+prefix, name, records[i].ID)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentUploads)
	for key, r := range byKey {
		if ctx.Err() != nil {
			g.Go(func() error { return context.Cause(ctx) }) // makes Wait fail, since some objects were not uploaded
			break
		}
		if fileref.In(r.Header) {
			g.Go(func() error { return s.putFileRef(ctx, key, r.Header) })
			continue
		}
		body := s.format.CompressFile(r.Body)
		g.Go(func() error { return s.bucket.Put(ctx, Upload{Key: key, Body: [][]byte{body}, Replace: true}) })
	}
	err := g.Wait()
	if errors.Is(err, ErrObjectRejected) {
		return stream.Poison(err)
	}
	return err
}

func (s *recordObjectSink) Close() error {
	s.bucket.Client.Close()
	return nil
}
