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

	"weir/internal/cli/benchharness"
)

// The benchmark's processes share two files in the scratch directory: the corpus, which is the data that record bodies
// are sliced from, and a TLS certificate for serverName.
const (
	corpusFile      = "corpus"
	certificateFile = "links.pem"
	serverName      = "links"
)

// chunkBytes is the unit in which compression ratios are measured, and the size of each write to a raw QUIC stream.
const chunkBytes = 128 << 10

// fetchCorpus obtains from the weir binary the corpus that "weir bench" uses for records of the given size. It also
// writes the corpus to corpusFile, so that the tools with which weir is compared send exactly the same data.
func (b benchRunner) fetchCorpus(ctx context.Context, dataKind string, recordBytes int) ([]byte, error) {
	// weir runs as a child process that reads this request from stdin. With Corpus set, it only prints the corpus and exits.
	// Marshal cannot fail for this struct.
	request, _ := json.Marshal(benchharness.ChildConfig{Corpus: true, Data: dataKind, Size: recordBytes})
	cmd := exec.CommandContext(ctx, b.weirPath, benchharness.ChildSubcommand)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(request), os.Stderr
	corpus, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("ask %s for the data: %w", b.weirPath, err)
	}
	if len(corpus) < max(recordBytes, chunkBytes) {
		return nil, fmt.Errorf("%s gives no data: an earlier release can only be measured with -before", b.weirPath)
	}
	return corpus, os.WriteFile(filepath.Join(b.scratchDir, corpusFile), corpus, 0o600)
}

// printCompressibility prints how well one kind of data compresses with s2 and with zstd.
func (b benchRunner) printCompressibility(ctx context.Context, dataKind string) error {
	corpus, err := b.fetchCorpus(ctx, dataKind, 1) // The smallest record size gives the smallest corpus.
	if err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return err
	}
	var s2Bytes, zstdBytes float64
	for chunk := range slices.Chunk(corpus, chunkBytes) {
		//lint:ignore SA1019 s2 is deprecated, but links compress with it.
		s2Bytes += float64(len(s2.Encode(nil, chunk)))
		zstdBytes += float64(len(encoder.EncodeAll(chunk, nil)))
	}
	n := float64(len(corpus))
	fmt.Printf("The %s data has %.1f MB. In pieces of %d KiB, its ratio is %.2f with s2 and %.2f with zstd.\n",
		dataKind, n/1e6, chunkBytes>>10, n/s2Bytes, n/zstdBytes)
	return encoder.Close()
}

// writeCertificate writes a self-signed certificate and its private key to certificateFile in dir.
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
	certAndKey := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return os.WriteFile(filepath.Join(dir, certificateFile), certAndKey, 0o600)
}

// loadTLSConfig returns a TLS 1.3 configuration with the certificate in dir. It suits both servers and clients.
func loadTLSConfig(dir string) (*tls.Config, error) {
	file := filepath.Join(dir, certificateFile)
	cert, err := tls.LoadX509KeyPair(file, file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(cert.Leaf)
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ServerName: serverName, MinVersion: tls.VersionTLS13}, nil
}
