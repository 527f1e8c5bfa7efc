package mux

import (
	"cmp"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"weir/topology"
)

// Sizes in bytes.
const (
	secretBytes    = 32
	clusterIDBytes = 8 // the cluster ID is shown to users and sent in handshakes; short enough to type, and not a security measure
)

// serverName is the DNS name in every certificate. A node's identity is in the certificate's common name instead.
const serverName = "weir"

// derivedKeys holds the keys that derive from one cluster secret, and the inputs for the node's certificate.
//
// Nodes authenticate each other with mutual TLS, but no certificates are distributed. Instead, every node derives
// the same certificate authority (CA) from the shared secret, and issues a certificate to itself. Each key is
// derived with its own HKDF label (RFC 5869, "info"), so no key reveals anything about another.
type derivedKeys struct {
	nodeKey   ed25519.PrivateKey // if nil, issueCertificate generates one
	clusterID [clusterIDBytes]byte
	caKey     ed25519.PrivateKey
	// proofKey is the HMAC key with which a node proves that it holds this secret, on a connection that is already open. That
	// is needed when the cluster changes its secret, since the connection's handshake has used the old one.
	proofKey []byte
	// retiredMarker is a hash that identifies the secret without revealing it. It is used once the cluster has replaced this
	// secret: certificates then list the hash, to declare that the secret is no longer valid.
	retiredMarker []byte
	// resetKey is the key for QUIC stateless resets, and also depends on the node ID. It is the same after a restart, so
	// the node can reset its old connections, and peers detect the restart immediately instead of after 12 s.
	resetKey quic.StatelessResetKey

	certSerial     *big.Int          // serial number of the node's certificate; random if nil
	retiredMarkers []string          // the retiredMarker of each earlier secret, to list in the certificate
	caCert         *x509.Certificate // set by issueCertificate
}

// clusterIDHex returns the cluster ID that belongs to this secret, in hexadecimal.
func (k *derivedKeys) clusterIDHex() string { return hex.EncodeToString(k.clusterID[:]) }

// deriveKeys derives all keys from a cluster secret. Only the stateless reset key depends on id.
func deriveKeys(secret []byte, id topology.NodeID) (derivedKeys, error) {
	var k derivedKeys
	cluster, errCluster := hkdf.Key(sha256.New, secret, nil, "weir cluster id", clusterIDBytes)
	seed, errSeed := hkdf.Key(sha256.New, secret, nil, "weir certificate authority", ed25519.SeedSize)
	reset, errReset := hkdf.Key(sha256.New, secret, nil, "weir stateless reset "+string(id), len(k.resetKey))
	proof, errProof := hkdf.Key(sha256.New, secret, nil, "weir proof", sha256.Size)
	marker, errMarker := hkdf.Key(sha256.New, secret, nil, "weir retired secret", clusterIDBytes)
	if err := cmp.Or(errCluster, errSeed, errReset, errProof, errMarker); err != nil {
		return k, err
	}
	copy(k.clusterID[:], cluster)
	copy(k.resetKey[:], reset)
	k.caKey, k.proofKey, k.retiredMarker = ed25519.NewKeyFromSeed(seed), proof, marker
	return k, nil
}

// certValidity returns the validity period of every certificate. The period is very long, because a certificate is
// discarded when its process exits, and membership is revoked by changing the secret and not by expiry. A clock
// that is wrong by an hour or by ten years must not stop a pipeline, and simulated time starts in 2000.
func certValidity() (notBefore, notAfter time.Time) {
	return time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
}

// checkClock returns an error if now is outside the validity period of the certificates, since every handshake
// would then fail.
func checkClock(now time.Time) error {
	if from, to := certValidity(); now.Before(from) || now.After(to) {
		return fmt.Errorf("%w: this node's says %s", ErrClock, now.UTC().Format(time.DateOnly))
	}
	return nil
}

// issuerPrefix precedes the cluster ID in the name of the CA. A peer without our secret cannot verify our
// certificate, but can still read from it which cluster we belong to.
const issuerPrefix = "weir cluster "

// clusterIDFromIssuer returns the cluster ID that a certificate claims, without verifying it. It returns "" if the
// certificate was not issued by a weir cluster.
func clusterIDFromIssuer(c *x509.Certificate) string {
	if c == nil {
		return ""
	}
	cluster, ok := strings.CutPrefix(c.Issuer.CommonName, issuerPrefix)
	if _, err := hex.DecodeString(cluster); !ok || err != nil || len(cluster) != hex.EncodedLen(clusterIDBytes) {
		return ""
	}
	return cluster
}

// issueCertificate creates the CA certificate, and signs a certificate for the node with it. The returned pool
// verifies the certificates of peers, because every node derives the same CA from the secret.
func (k *derivedKeys) issueCertificate(id topology.NodeID) (tls.Certificate, *x509.CertPool, error) {
	from, to := certValidity()
	caCert := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: issuerPrefix + k.clusterIDHex()},
		NotBefore:             from,
		NotAfter:              to,
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	der, err := x509.CreateCertificate(rand.Reader, caCert, caCert, k.caKey.Public(), k.caKey)
	if err != nil {
		return tls.Certificate{}, nil, err
	}
	if caCert, err = x509.ParseCertificate(der); err != nil {
		return tls.Certificate{}, nil, err
	}
	k.caCert = caCert
	private := k.nodeKey
	if private == nil {
		if _, private, err = ed25519.GenerateKey(rand.Reader); err != nil {
			return tls.Certificate{}, nil, err
		}
	}
	leaf := &x509.Certificate{
		SerialNumber: k.certSerial,
		Subject:      pkix.Name{CommonName: string(id), OrganizationalUnit: k.retiredMarkers},
		DNSNames:     []string{serverName},
		NotBefore:    from,
		NotAfter:     to,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if der, err = x509.CreateCertificate(rand.Reader, leaf, caCert, private.Public(), k.caKey); err != nil {
		return tls.Certificate{}, nil, err
	}
	pool := x509.NewCertPool()
	pool.AddCert(caCert)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, pool, nil
}

func newClientTLS(cert tls.Certificate, pool *x509.CertPool) *tls.Config {
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{cert},
		RootCAs:      pool,
		ServerName:   serverName,
	}
}

func newServerTLS(cert tls.Certificate, pool *x509.CertPool) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{cert},
		ClientCAs:              pool,
		ClientAuth:             tls.RequireAndVerifyClientCert,
		NextProtos:             []string{classControl.alpn(), classData.alpn()}, // connections for control messages, and for bulk data
		SessionTicketsDisabled: true,                                            // a resumed session would skip the client's certificate
	}
}

// peerIdentity returns the node ID in the peer's certificate, and the certificate itself.
func peerIdentity(state tls.ConnectionState) (topology.NodeID, *x509.Certificate, error) {
	if len(state.PeerCertificates) == 0 {
		return "", nil, errors.New("the peer has shown no certificate")
	}
	leaf := state.PeerCertificates[0]
	return topology.NodeID(leaf.Subject.CommonName), leaf, nil
}

// isOwnCertificate reports whether c is this process's certificate, which means that we have dialed ourselves. Comparing
// IDs or keys would not do, because a node that runs on a copy of our data directory has the same ones. The serial number
// is generated anew at each start.
func (m *Mux) isOwnCertificate(c *x509.Certificate) bool {
	return c.SerialNumber.Cmp(m.certSerial) == 0
}
