// S3cat prints an object by one plain download of minio-go, or uploads a file. make bench compares the S3 tap with it.
// It is in weir's module because the tests have that library.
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
	put := flag.String("put", "", "upload this file instead")
	flag.Parse()
	host, ok := strings.CutPrefix(os.Getenv("AWS_ENDPOINT_URL"), "http://")
	if !ok || flag.NArg() != 2 {
		log.Fatal("usage: AWS_ENDPOINT_URL=http://HOST:PORT s3cat [-put FILE] BUCKET KEY")
	}
	if err := transfer(context.Background(), host, flag.Arg(0), flag.Arg(1), *put); err != nil {
		log.Fatal(err)
	}
}

func transfer(ctx context.Context, host, bucket, key, put string) error {
	c, err := minio.New(host, &minio.Options{Creds: credentials.NewEnvAWS(), Region: os.Getenv("AWS_REGION")})
	if err != nil {
		return err
	}
	if put != "" {
		_, err = c.FPutObject(ctx, bucket, key, put, minio.PutObjectOptions{})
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
