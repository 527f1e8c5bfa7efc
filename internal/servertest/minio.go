package servertest

import (
	"net/http"
	"os"
	"path/filepath"
	"time"
)

// The credentials and the region of the test server.
const (
	MinIOKey    = "weir-access-key"
	MinIOSecret = "s3cret-of-minio"
	MinIORegion = "us-east-1"
)

// MinIO starts a local S3-compatible server for a test, by running the minio program. The server has no buckets, and its
// web console and its update check are disabled.
func MinIO(t T) *Server {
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
