package s3

// This file signs the requests with which nodes without credentials download objects and upload parts. Package largefile sends them.

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"weir/internal/expr/urltemplate"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
)

// signatureLifetime is how long a signed request is valid. It is used immediately, but the store's clock may be ahead by as much
// as S3 tolerates for any request.
const signatureLifetime = 15 * time.Minute

type presignFunc = func(*sdk.PresignClient) (*v4.PresignedHTTPRequest, error)

// sign returns the request that presign has signed for the bucket's region. It sends nothing to the store.
func (c *Client) sign(ctx context.Context, bucket string, presign presignFunc) (signed largefile.SignedRequest, _ error) {
	err := c.callInBucketRegion(ctx, bucket, func(signing signingOption) error {
		r, err := presign(sdk.NewPresignClient(c.api, sdk.WithPresignExpires(signatureLifetime), sdk.WithPresignClientFromClientOptions(signing)))
		if err == nil {
			r.SignedHeader.Del("Host") // The URL has it.
			signed = largefile.SignedRequest{Method: r.Method, URL: r.URL, Header: r.SignedHeader}
		}
		return err
	})
	return signed, err
}

func (c *Client) signHead(ctx context.Context, addr Address) (largefile.SignedRequest, error) {
	return c.sign(ctx, addr.Bucket, func(p *sdk.PresignClient) (*v4.PresignedHTTPRequest, error) {
		return p.PresignHeadObject(ctx, &sdk.HeadObjectInput{Bucket: &addr.Bucket, Key: &addr.Key})
	})
}

func (c *Client) signUploadPart(ctx context.Context, addr Address, uploadID string, number int32) (largefile.SignedRequest, error) {
	return c.sign(ctx, addr.Bucket, func(p *sdk.PresignClient) (*v4.PresignedHTTPRequest, error) {
		return p.PresignUploadPart(ctx, &sdk.UploadPartInput{Bucket: &addr.Bucket, Key: &addr.Key, UploadId: &uploadID, PartNumber: &number})
	})
}

// signListParts signs a ListParts request. The SDK cannot presign that operation, which is a GET of the key with another query.
func (c *Client) signListParts(ctx context.Context, addr Address, uploadID string) (largefile.SignedRequest, error) {
	setQuery := middleware.BuildMiddlewareFunc("ListPartsQuery",
		func(ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler) (middleware.BuildOutput, middleware.Metadata, error) {
			in.Request.(*smithyhttp.Request).URL.RawQuery = url.Values{"uploadId": {uploadID}}.Encode()
			return next.HandleBuild(ctx, in)
		})
	option := sdk.WithAPIOptions(func(stack *middleware.Stack) error { return stack.Build.Add(setQuery, middleware.Before) })
	return c.sign(ctx, addr.Bucket, func(p *sdk.PresignClient) (*v4.PresignedHTTPRequest, error) {
		return p.PresignGetObject(ctx, &sdk.GetObjectInput{Bucket: &addr.Bucket, Key: &addr.Key}, sdk.WithPresignClientFromClientOptions(option))
	})
}

// signingObstacle says why no other node may get a signed request, or returns "". On another machine, an address on loopback
// would name some other server.
func (c *Client) signingObstacle(ctx context.Context) string {
	if obstacle := c.obstacle.Load(); obstacle != nil {
		return *obstacle
	}
	obstacle := ""
	if c.api.Options().BaseEndpoint != nil && isLoopback(ctx, (&url.URL{Host: c.host}).Hostname()) {
		obstacle = c.host + " is on loopback"
	} else if ctx.Err() != nil {
		return "the address of " + c.host + " is unknown"
	}
	c.obstacle.Store(&obstacle)
	return obstacle
}

// isLoopback reports whether a host name stands for this machine on every machine.
func isLoopback(ctx context.Context, host string) bool {
	if strings.HasSuffix("."+strings.ToLower(strings.TrimSuffix(host, ".")), ".localhost") {
		return true
	}
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // Behind a proxy, only that may know the name.
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap().IsLoopback() || a.Unmap().IsUnspecified() })
}

// SignObject implements largefile.Inputs.SignObject.
func (s *Store) SignObject(ctx context.Context, path string, ref fileref.Ref, isProbe bool) (largefile.Grant, error) {
	addr, err := urltemplate.ParseS3(path)
	if err != nil {
		return largefile.Grant{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	if obstacle := s.client.signingObstacle(ctx); obstacle != "" {
		return largefile.Grant{Obstacle: obstacle}, nil
	}
	var signed largefile.SignedRequest
	if !isProbe {
		signed, err = s.client.sign(ctx, addr.Bucket, func(p *sdk.PresignClient) (*v4.PresignedHTTPRequest, error) {
			return p.PresignGetObject(ctx, &sdk.GetObjectInput{Bucket: &addr.Bucket, Key: &addr.Key, IfMatch: new(`"` + ref.Version + `"`)})
		})
	} else if object, statErr := s.Stat(ctx, path); statErr != nil || object.Version != ref.Version {
		return largefile.Grant{}, nil // The probe would fail on any node.
	} else {
		signed, err = s.client.signHead(ctx, addr)
	}
	if err != nil {
		return largefile.Grant{}, errors.New(s.client.credentials.redact(err.Error()))
	}
	return largefile.Grant{Request: &signed}, nil
}
