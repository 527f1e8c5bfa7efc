//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"

	"weir/internal/benchharness"
)

// The files in the scratch directory, and the name in the certificate.
const (
	corpusFile      = "corpus"
	certificateFile = "links.pem"
	serverName      = "links"
)

// chunkBytes is what the ratios of the data are measured by, and what a raw stream is written by.
const chunkBytes = 128 << 10

// corpus asks weir for the bytes that it cuts records of a size from, and writes them to the file that the other tools cut theirs from.
func (b bench) corpus(ctx context.Context, data string, size int) ([]byte, error) {
	question, _ := json.Marshal(benchharness.ChildConfig{Corpus: true, Data: data, Size: size}) // A seat can be encoded.
	cmd := exec.CommandContext(ctx, b.weir, benchharness.ChildSubcommand)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(question), os.Stderr
	corpus, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("ask %s for the data: %w", b.weir, err)
	}
	if len(corpus) < max(size, chunkBytes) {
		return nil, fmt.Errorf("%s gives no data: an earlier release can only be measured with -before", b.weir)
	}
	return corpus, os.WriteFile(filepath.Join(b.dir, corpusFile), corpus, 0o600)
}

// describe prints how well a kind of data compresses.
func (b bench) describe(ctx context.Context, data string) error {
	corpus, err := b.corpus(ctx, data, 1)
	if err != nil {
		return err
	}
	z, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return err
	}
	var byS2, byZstd float64
	for chunk := range slices.Chunk(corpus, chunkBytes) {
		byS2 += float64(len(s2.Encode(nil, chunk)))
		byZstd += float64(len(z.EncodeAll(chunk, nil)))
	}
	n := float64(len(corpus))
	fmt.Printf("The %s data has %.1f MB. In pieces of %d KiB, its ratio is %.2f with s2 and %.2f with zstd.\n", data, n/1e6, chunkBytes>>10, n/byS2, n/byZstd)
	return z.Close()
}

// writeCertificate writes a self-signed certificate and its key to one file.
func writeCertificate(dir string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{serverName}, NotAfter: time.Now().AddDate(0, 1, 0)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(certErr, keyErr); err != nil {
		return err
	}
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return os.WriteFile(filepath.Join(dir, certificateFile), both, 0o600)
}

// readTLS returns TLS 1.3 with the certificate in dir, for a server or a client.
func readTLS(dir string) (*tls.Config, error) {
	file := filepath.Join(dir, certificateFile)
	cert, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(cert.Leaf)
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ServerName: serverName, MinVersion: tls.VersionTLS13}, nil
}
