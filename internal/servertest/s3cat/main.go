// S3cat prints an S3 object using a single plain download with minio-go, or uploads a file. `make bench` uses it as the
// baseline for weir's S3 tap. It belongs to weir's main Go module, whose tests already depend on minio-go, so that the
// separate module of the benchmarks does not need that dependency.
package main

import (
	"context"
	"flag"
	"io"
	"log"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

func main() {
	uploadPath := flag.String("put", "", "upload this file instead")
	flag.Parse()
	host, ok := strings.CutPrefix(os.Getenv("AWS_ENDPOINT_URL"), "http://")
	if !ok || flag.NArg() != 2 {
		log.Fatal("usage: AWS_ENDPOINT_URL=http://HOST:PORT s3cat [-put FILE] BUCKET KEY")
	}
	if err := transfer(context.Background(), host, flag.Arg(0), flag.Arg(1), *uploadPath); err != nil {
		log.Fatal(err)
	}
}

// transfer uploads the file at uploadPath, or downloads the object to stdout if uploadPath is empty.
func transfer(ctx context.Context, host, bucket, key, uploadPath string) error {
	c, err := minio.New(host, &minio.Options{Creds: credentials.NewEnvAWS(), Region: os.Getenv("AWS_REGION")})
	if err != nil {
		return err
	}
	if uploadPath != "" {
		_, err = c.FPutObject(ctx, bucket, key, uploadPath, minio.PutObjectOptions{})
		return err
	}
	object, err := c.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer object.Close()
	_, err = io.Copy(os.Stdout, object)
	return err
}
