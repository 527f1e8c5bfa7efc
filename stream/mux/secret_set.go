package mux

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
)

// secretSet holds the cluster secrets that a Mux, a node's QUIC endpoint, accepts. There is normally one. During a
// rotation, which replaces the cluster's secret, the set has both the old and the new one. A secretSet is immutable.
//
// Each secret defines its own certificate authority (CA), and a cluster ID that identifies the secret without revealing
// it. A connection is authenticated with the newest secret that both ends hold. To find it, the dialer lists the cluster
// IDs of its secrets as extra protocol names in the TLS extension ALPN, and the acceptor lists its CAs as usual in TLS.
// Nodes therefore do not have to switch secrets at the same moment.
type secretSet struct {
	keys          []derivedKeys // one entry per secret, oldest first
	serverConfigs []*tls.Config // parallel to keys
	clientConfig  *tls.Config   // NextProtos lists the cluster IDs; each dial prepends the protocol that it wants to speak
}

// secretProtoPrefix starts the ALPN protocol name with which a dialer advertises a secret. An acceptor never
// selects such a protocol.
const secretProtoPrefix = "weir-secret/"

// SetSecrets replaces the secrets that authenticate new connections. They must be ordered oldest first. Open
// connections are not affected until Mux.Challenge makes their peers prove that they hold an accepted secret.
//
// A secret is retired once a rotation has replaced it. retired has a marker from RetiredMark for each such secret. The
// markers go into this node's certificates, so that a dialer that still uses a retired secret fails with ErrOldSecret.
func (m *Mux) SetSecrets(secrets [][]byte, retired []string) error {
	set, caPool := &secretSet{}, x509.NewCertPool()
	set.clientConfig = newClientTLS(tls.Certificate{}, caPool)
	set.clientConfig.Certificates = nil
	for _, secret := range secrets {
		if len(secret) != secretBytes {
			return fmt.Errorf("mux: a secret has %d bytes, but must have %d", len(secret), secretBytes)
		}
		k, err := deriveKeys(secret, m.cfg.ID)
		if err != nil {
			return fmt.Errorf("mux: derive keys: %w", err)
		}
		// The certificate is issued for this node's key, has this process's serial number, and lists the retired secrets.
		k.nodeKey, k.certSerial, k.retiredMarkers = m.cfg.Key, m.certSerial, retired
		cert, _, err := k.issueCertificate(m.cfg.ID)
		if err != nil {
			return fmt.Errorf("mux: mint certificate of %s: %w", m.cfg.ID, err)
		}
		caPool.AddCert(k.caCert)
		set.keys, set.serverConfigs = append(set.keys, k), append(set.serverConfigs, newServerTLS(cert, caPool))
		// Put the newest certificate first, because TLS sends the first one that the acceptor can verify.
		set.clientConfig.Certificates = slices.Insert(set.clientConfig.Certificates, 0, cert)
		set.clientConfig.NextProtos = append(set.clientConfig.NextProtos, secretProtoPrefix+k.clusterIDHex())
	}
	if len(set.keys) == 0 {
		return errors.New("mux: there is no secret")
	}
	m.secrets.Store(set)
	return nil
}

// RetiredMark returns the marker with which nodes announce, in their certificates, that the cluster has retired a
// secret. The marker cannot be forged without the secret, and reveals nothing about it.
func RetiredMark(secret []byte) (string, error) {
	k, err := deriveKeys(secret, "")
	return hex.EncodeToString(k.retiredMarker), err
}

// serverConfigFor returns the TLS configuration for the newest secret that the dialer advertises. It falls back to
// the oldest secret, so that a dialer with an unknown one learns which cluster it has reached.
func (s *secretSet) serverConfigFor(hello *tls.ClientHelloInfo) *tls.Config {
	for i, k := range slices.Backward(s.keys) {
		if slices.Contains(hello.SupportedProtos, secretProtoPrefix+k.clusterIDHex()) {
			return s.serverConfigs[i]
		}
	}
	return s.serverConfigs[0]
}

// keysFor returns the keys of the accepted secret that has the given cluster ID, or nil if there is none.
func (s *secretSet) keysFor(clusterID [clusterIDBytes]byte) *derivedKeys {
	for i := range s.keys {
		if s.keys[i].clusterID == clusterID {
			return &s.keys[i]
		}
	}
	return nil
}

// verifiedSecretID returns the cluster ID of the secret whose CA verified the peer's certificate. It returns an
// error if that secret has been retired since the handshake.
func (s *secretSet) verifiedSecretID(state tls.ConnectionState) ([clusterIDBytes]byte, error) {
	for _, k := range s.keys {
		for _, chain := range state.VerifiedChains {
			if bytes.Equal(k.caCert.RawSubjectPublicKeyInfo, chain[len(chain)-1].RawSubjectPublicKeyInfo) {
				return k.clusterID, nil
			}
		}
	}
	return [clusterIDBytes]byte{}, ErrOtherCluster
}

// isRetiredSecretError reports whether a handshake failed on a peer certificate that lists one of our secrets as
// retired.
func (s *secretSet) isRetiredSecretError(err error) bool {
	unknown, ok := errors.AsType[x509.UnknownAuthorityError](err)
	return ok && unknown.Cert != nil && slices.ContainsFunc(s.keys, func(k derivedKeys) bool {
		return slices.Contains(unknown.Cert.Subject.OrganizationalUnit, hex.EncodeToString(k.retiredMarker))
	})
}

// LockedOut returns a channel that is signaled when a dial fails because the cluster has retired this node's secret
// (ErrOldSecret).
func (m *Mux) LockedOut() <-chan struct{} { return m.secretRetired }
