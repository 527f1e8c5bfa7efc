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
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

// openPartitionedSink returns the sink that writes numbered objects to S3. It is used if the objects' keys depend on the
// contents of each line, as in Hive-style partitioning, or if the objects have an encoding such as CSV or Parquet, or if it collects rows. Package
// write buffers and encodes the lines, and this file stores the objects. address differs from publishedAddress while the sink is
// staged, and plainNode is the node's name without the suffix of its run.
func openPartitionedSink(publishedAddress, address, owner, plainNode string, env connector.SinkEnv) (stream.Sink, error) {
	// The address may contain the placeholder {node}, which expands to this node's name. No other node then writes the same
	// keys, and the second argument tells the bucket that its access is exclusive.
	bucket, key, err := openBucket(env.ExpandNode(address), strings.Contains(address, "{node}"))
	if err != nil {
		return nil, err
	}
	bucket.Owner = owner
	env.Rotate.Size = cmp.Or(env.Rotate.Size, defaultObjectBytes)
	objects := &numberedObjectStore{bucket: bucket, keyTemplate: fileseries.Series{Name: key},
		allNodesTemplate: fileseries.Series{Name: address}, downloader: NewStore(bucket.Client, env.Log)}
	if env.RunHasDataDir && !env.ProcessesEachLine(address) { // A seriesSink may have begun the run.
		addr, _ := urltemplate.ParseS3(strings.ReplaceAll(address, "{node}", plainNode)) // openBucket has checked the address.
		objects.previous = newSeriesSink(bucket, addr.Key, SinkConfig{Role: env.QualifiedRole()})
	}
	// NewPartitionedConfig builds the same settings for naming, rotation and encoding that the file sink uses.
	return write.NewPartitionedObjectSink(file.NewPartitionedConfig(key, env), publishedAddress, objects), nil
}

// numberedObjectStore implements write.ObjectStore for an S3 bucket. The key of each object contains a running number, the
// placeholder {n}. Several nodes may pick the same number, so an object is only ever created under a free key.
type numberedObjectStore struct {
	bucket           Bucket
	keyTemplate      fileseries.Series // template of this node's keys
	allNodesTemplate fileseries.Series // template of the full addresses, with {node} unexpanded so that it matches all nodes
	downloader       *Store
	previous         *seriesSink // only reads the dedup sets in the objects' metadata; may be nil
	listed           bool        // LastNumber has listed the bucket

	mu            sync.Mutex
	highestNumber int64 // highest number that is known to be in use; protected by mu
}

// LastNumber implements write.ObjectStore. It returns the highest number in use, and lists the bucket on its first call.
func (s *numberedObjectStore) LastNumber(ctx context.Context) (last int64, err error) {
	if !s.listed {
		numberOf := s.keyTemplate.Numbers() // extracts {n} from a key; 0 if the key does not match the template
		err = s.bucket.ListKeys(ctx, s.keyTemplate.Prefix(), "", func(key string) bool {
			last = max(last, numberOf(key))
			return true
		})
		s.listed = err == nil
	}
	return s.recordUsedNumber(last), err
}

// LoadDedupSet returns the dedup set that a seriesSink has stored with the objects, if any.
func (s *numberedObjectStore) LoadDedupSet(ctx context.Context, source uint64) ([]byte, error) {
	if s.previous == nil {
		return nil, nil
	}
	return s.previous.Load(ctx, source)
}

// InspectNewest implements write.ObjectStore. It lists the objects of all nodes, and lets inspect read the one with the
// highest number. The sink uses this to find out which columns an earlier run has written.
func (s *numberedObjectStore) InspectNewest(ctx context.Context, inspect write.InspectFunc) error {
	prefix, _, _ := strings.Cut(s.allNodesTemplate.Prefix(), "{node}")
	addr, err := urltemplate.ParseS3(prefix)
	if err != nil {
		return err
	}
	var newest filelist.Object
	numberOf, highest := s.allNodesTemplate.Numbers(), int64(0)
	err = s.bucket.listObjects(ctx, addr.Key, "", func(_ string, object filelist.Object) bool {
		if n := numberOf(object.Path); n > highest {
			newest = object
			highest = n
		}
		return true
	})
	if err != nil || highest == 0 {
		return err
	}
	body := &objectReaderAt{nextOffset: -1, open: func(offset int64) filelist.Download { return s.downloader.Open(newest, offset) }, ctx: ctx}
	defer body.close()
	return inspect(newest.Path, io.NewSectionReader(body, 0, newest.Size))
}

// objectReaderAt is an io.ReaderAt for an object, valid during one call of InspectNewest. Sequential reads share a
// request.
type objectReaderAt struct {
	ctx        context.Context
	open       func(offset int64) filelist.Download
	download   filelist.Download
	nextOffset int64 // current offset of download; -1 before the first read
}

func (o *objectReaderAt) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset != o.nextOffset {
		o.close()
		o.download = o.open(offset)
	}
	for n < len(p) && err == nil {
		var chunkLen int
		chunkLen, err = o.download.Read(o.ctx, p[n:])
		n += chunkLen
	}
	o.nextOffset = offset + int64(n)
	return n, err
}

func (o *objectReaderAt) close() {
	if o.download != nil {
		o.download.Close()
	}
}

// recordUsedNumber records that the number n is in use, and returns the highest such number.
func (s *numberedObjectStore) recordUsedNumber(n int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.highestNumber = max(s.highestNumber, n)
	return s.highestNumber
}

// Create implements write.ObjectStore. name is a key that contains {n}. Create stores body under that key, with {n}
// replaced by the first free number that is at least number. token is a random value that identifies this object, and
// goes into its metadata. Create tries the numbers in order, so a retry finds the object of an earlier attempt, and
// recognizes it by the token.
//
// The upload asks the server to fail if the key exists. Some S3-compatible servers ignore that request, so Create also
// looks up each key first.
func (s *numberedObjectStore) Create(ctx context.Context, name string, number int64, token string, body []byte) error {
	for putConflicted := false; ; {
		key := fileseries.WithNumber(name, number)
		s.recordUsedNumber(number)
		switch existing, err := s.bucket.GetMetadata(ctx, key); {
		case err != nil || existing[tokenMetadataKey] == token:
			return err
		case existing != nil:
			number++
			putConflicted = false
			continue
		case putConflicted: // The last upload failed because the key exists, yet the lookup finds no object.
			return stream.Retry(0, fmt.Errorf("the store reports that s3://%s/%s exists, but cannot return it", s.bucket.Name, key))
		}
		switch err := s.bucket.Put(ctx, Upload{Key: key, Body: [][]byte{body}, Meta: map[string]string{tokenMetadataKey: token}}); {
		case errors.Is(err, ErrObjectRejected):
			return &stream.ConfigError{Err: fmt.Errorf("%w: choose another address", err)}
		case !errors.Is(err, ErrKeyExists):
			return err
		}
		putConflicted = true
	}
}

func (s *numberedObjectStore) Close() {
	s.listed = false
	s.bucket.Client.Close()
}
