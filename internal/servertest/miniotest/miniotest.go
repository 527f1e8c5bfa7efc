// Package miniotest gives tests buckets in the MinIO servers of package servertest, and a client for them.
package miniotest

import (
	"context"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"weir/internal/servertest"
)

// Start starts a MinIO server, and creates the given buckets.
func Start(t servertest.T, buckets ...string) *servertest.Server {
	t.Helper()
	s := servertest.MinIO(t)
	for _, name := range buckets {
		CreateBucket(t, s, name)
	}
	return s
}

// CreateBucket creates a bucket on a MinIO server.
func CreateBucket(t servertest.T, s *servertest.Server, name string) {
	t.Helper()
	if err := Client(t, s).MakeBucket(context.Background(), name, minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
}

// Client returns a client for a MinIO server, with which a test can write and read objects.
func Client(t servertest.T, s *servertest.Server) *minio.Client {
	t.Helper()
	login := credentials.NewStaticV4(servertest.MinIOKey, servertest.MinIOSecret, "")
	c, err := minio.New(s.Addr, &minio.Options{Creds: login, Region: servertest.MinIORegion})
	if err != nil {
		t.Fatal(err)
	}
	return c
}
