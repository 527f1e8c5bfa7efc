package servertest

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The credentials and the region of the test server.
const (
	MinIOKey    = "weir-access-key"
	MinIOSecret = "s3cret-of-minio"
	MinIORegion = "us-east-1"
)

// MinIO starts a local S3-compatible server for a test, by running the minio program, and creates the given buckets. The
// server's web console and its update check are disabled.
func MinIO(t T, buckets ...string) *Server {
	t.Helper()
	path := requireProgram(t, "minio")
	s := newServer(t)
	s.argv = []string{path, "server", "--quiet", "--address", s.Addr, "--certs-dir", filepath.Join(s.Dir, "certs"), filepath.Join(s.Dir, "data")}
	s.env = []string{"HOME=" + s.Dir, "MINIO_BROWSER=off", "MINIO_UPDATE=off", "MINIO_ROOT_USER=" + MinIOKey, "MINIO_ROOT_PASSWORD=" + MinIOSecret,
		"MINIO_CI_CD=on"} // In CI mode, MinIO preallocates no memory, and accepts a directory on the root file system.
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	s.ready = func() bool {
		res, err := client.Get("http://" + s.Addr + "/minio/health/cluster")
		if err != nil {
			return false
		}
		_ = res.Body.Close()
		return res.StatusCode == http.StatusOK
	}
	s.Start()
	for _, name := range buckets {
		s.Bucket(name)
	}
	return s
}

// Env returns environment variables, as NAME=value, that point an S3 client at this MinIO server and at no other host.
func (s *Server) Env() []string {
	return []string{
		"AWS_ENDPOINT_URL=http://" + s.Addr, "AWS_ENDPOINT_URL_S3=http://" + s.Addr, "AWS_REGION=" + MinIORegion,
		"AWS_ACCESS_KEY_ID=" + MinIOKey, "AWS_SECRET_ACCESS_KEY=" + MinIOSecret, "AWS_SESSION_TOKEN=", "AWS_PROFILE=",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_EC2_METADATA_DISABLED=true",
	}
}

// S3 returns a client for this MinIO server, with which a test can write and read objects.
func (s *Server) S3() *minio.Client {
	s.t.Helper()
	c, err := minio.New(s.Addr, &minio.Options{Creds: credentials.NewStaticV4(MinIOKey, MinIOSecret, ""), Region: MinIORegion})
	must(s.t, err)
	return c
}

// Bucket creates a bucket on this MinIO server.
func (s *Server) Bucket(name string) {
	s.t.Helper()
	must(s.t, s.S3().MakeBucket(context.Background(), name, minio.MakeBucketOptions{}))
}
