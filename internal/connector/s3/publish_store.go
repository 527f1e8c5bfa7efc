package s3

// This file lets package publish move, upload and remove objects.

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"weir/internal/base/wait"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

const (
	// ownerMetadataKey names the metadata that holds an object's publish.OwnerMark.
	ownerMetadataKey = "Weir-Owner"
	// publishRetryPeriod is how long a step of a publication is retried. The next run repeats one that has failed.
	publishRetryPeriod = 30 * time.Second
)

// RegisterForPublishing lets package publish work with objects.
func RegisterForPublishing() { publish.RegisterObjectStore(new(publishStore)) }

// publishStore implements publish.ObjectStore.
type publishStore struct {
	mu       sync.Mutex
	client   *Client
	settings []string // the AWS_* variables for which client was made
}

// sharedClient returns the same client until the program changes its settings.
func (s *publishStore) sharedClient() (_ *Client, err error) {
	settings := slices.DeleteFunc(os.Environ(), func(pair string) bool { return !strings.HasPrefix(pair, "AWS_") })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == nil || !slices.Equal(settings, s.settings) {
		s.client, err = NewClient()
		s.settings = settings
	}
	return s.client, err
}

// retry calls attempt with the parts of an address, and again after a transient error.
func (s *publishStore) retry(ctx context.Context, address string, attempt func(b Bucket, key string) error) error {
	addr, err := urltemplate.ParseS3(address)
	if err != nil {
		return err
	}
	client, err := s.sharedClient()
	if err != nil {
		return err
	}
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for startedAt := time.Now(); ; {
		err := attempt(Bucket{Client: client, Name: addr.Bucket}, addr.Key)
		_, isTransient := stream.RetryAfter(err)
		if !isTransient || time.Since(startedAt) >= publishRetryPeriod || wait.Sleep(ctx, backoff.Next()) != nil {
			return err
		}
	}
}

// call makes one request for a key, and classifies its error.
func (b Bucket) call(ctx context.Context, key string, timeout time.Duration, request func(context.Context, signingOption) error) error {
	ctx, watchdog := withStallTimeout(ctx, timeout)
	defer watchdog.stop(nil)
	return b.classifyError(ctx, b.Client.callInBucketRegion(ctx, b.Name, func(signing signingOption) error { return request(ctx, signing) }), key)
}

func (s *publishStore) List(ctx context.Context, prefix string) (objects []publish.Object, _ error) {
	err := s.retry(ctx, prefix, func(b Bucket, key string) error {
		objects = nil
		return b.listObjects(ctx, key, "", func(_ string, o filelist.Object) bool {
			objects = append(objects, publish.Object{Address: o.Path, ETag: o.Version, Size: o.Size})
			return len(objects) <= maxPublishedKeys
		})
	})
	if len(objects) > maxPublishedKeys {
		return nil, fmt.Errorf("%s has more than %d objects: write below a prefix of its own", prefix, maxPublishedKeys)
	}
	return objects, err
}

// head returns the headers of an object. The keys of its metadata are in canonical form.
func (b Bucket) head(ctx context.Context, key string) (out *sdk.HeadObjectOutput, _ error) {
	err := b.call(ctx, key, responseTimeout, func(ctx context.Context, signing signingOption) (err error) {
		out, err = b.Client.api.HeadObject(ctx, &sdk.HeadObjectInput{Bucket: &b.Name, Key: &key}, signing)
		return err
	})
	if err == nil {
		out.Metadata = canonicalMetadata(out.Metadata)
	}
	return out, err
}

func (s *publishStore) Stat(ctx context.Context, address string) (object publish.Object, _ error) {
	err := s.retry(ctx, address, func(b Bucket, key string) error {
		out, err := b.head(ctx, key)
		if err == nil {
			object = publish.Object{Address: address, ETag: versionFromETag(out.ETag), Size: aws.ToInt64(out.ContentLength),
				Token: out.Metadata[tokenMetadataKey], Mark: out.Metadata[ownerMetadataKey]}
		}
		return err
	})
	return object, err
}

func metadataOf(o publish.Object) map[string]string {
	meta := map[string]string{tokenMetadataKey: o.Token, ownerMetadataKey: o.Mark}
	maps.DeleteFunc(meta, func(_, value string) bool { return value == "" })
	return meta
}

func (s *publishStore) Upload(ctx context.Context, path string, to publish.Object) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() // The file is only read.
	info, err := file.Stat()
	if err != nil {
		return err
	}
	return s.retry(ctx, to.Address, func(b Bucket, key string) error {
		return b.putStream(ctx, key, info.Size(), metadataOf(to), func(w io.Writer) error {
			_, err := io.Copy(w, io.NewSectionReader(file, 0, info.Size()))
			return err
		})
	})
}

// Copy works within one bucket, and for the 5 GiB that a numbered object may have.
func (s *publishStore) Copy(ctx context.Context, from string, to publish.Object) error {
	return s.retry(ctx, to.Address, func(b Bucket, key string) error {
		fromKey := strings.TrimPrefix(from, Address{Bucket: b.Name}.String())
		source, err := b.head(ctx, fromKey)
		if err != nil {
			return err
		}
		maps.Copy(source.Metadata, metadataOf(to))
		escapedKey := strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(fromKey))
		return b.call(ctx, key, completionTimeout, func(ctx context.Context, signing signingOption) error {
			_, err := b.Client.api.CopyObject(ctx, &sdk.CopyObjectInput{Bucket: &b.Name, Key: &key, CopySource: new(b.Name + "/" + escapedKey),
				ContentType: source.ContentType, Metadata: source.Metadata, MetadataDirective: types.MetadataDirectiveReplace}, signing)
			return err
		})
	})
}

// Remove relies on its caller's comparison of the ETag if the store has no conditional deletion.
func (s *publishStore) Remove(ctx context.Context, address, etag string) error {
	return s.retry(ctx, address, func(b Bucket, key string) error {
		return b.call(ctx, key, responseTimeout, func(ctx context.Context, signing signingOption) error {
			in := &sdk.DeleteObjectInput{Bucket: &b.Name, Key: &key, IfMatch: new(`"` + etag + `"`)}
			_, err := b.Client.api.DeleteObject(ctx, in, signing)
			if status := errorResponseOf(err).status; status == http.StatusNotImplemented || status == http.StatusBadRequest {
				in.IfMatch = nil
				_, err = b.Client.api.DeleteObject(ctx, in, signing)
			}
			if response := errorResponseOf(err); response.status == http.StatusPreconditionFailed || response.code == "NoSuchKey" {
				return nil
			}
			return err
		})
	})
}
