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

// trust is the secrets that a Mux accepts: one, or during a rotation the old and the new one. It is immutable.
//
// A connection is made under the newest secret that both ends have. The dialler names its secrets among its application protocols,
// and the acceptor names its authorities as TLS does. So no two nodes need to change their secrets at the same moment.
type trust struct {
	keys    []keys        // the oldest first
	servers []*tls.Config // one for each of keys
	client  *tls.Config   // NextProtos has the names of the secrets, and each dial puts its class before them
}

// secretProto begins the application protocol that names a secret. No acceptor chooses it.
const secretProto = "weir-secret/"

// SetSecrets replaces the secrets under which connections are made, the oldest first. Open connections stay: see Challenge. A dialler
// whose secret has one of the retired marks gets ErrOldSecret.
func (m *Mux) SetSecrets(secrets [][]byte, retired []string) error {
	t, authorities := &trust{}, x509.NewCertPool()
	t.client = clientTLS(tls.Certificate{}, authorities)
	t.client.Certificates = nil
	for _, secret := range secrets {
		if len(secret) != secretBytes {
			return fmt.Errorf("mux: a secret has %d bytes, it must have %d", len(secret), secretBytes)
		}
		k, err := deriveKeys(secret, m.cfg.ID)
		if err != nil {
			return fmt.Errorf("mux: derive keys: %w", err)
		}
		k.node, k.serial, k.retired = m.cfg.Key, m.certSerial, retired
		cert, _, err := k.mint(m.cfg.ID)
		if err != nil {
			return fmt.Errorf("mux: mint certificate of %s: %w", m.cfg.ID, err)
		}
		authorities.AddCert(k.authority)
		t.keys, t.servers = append(t.keys, k), append(t.servers, serverTLS(cert, authorities))
		t.client.Certificates = slices.Insert(t.client.Certificates, 0, cert) // TLS takes the first that the acceptor can verify
		t.client.NextProtos = append(t.client.NextProtos, secretProto+k.name())
	}
	if len(t.keys) == 0 {
		return errors.New("mux: there is no secret")
	}
	m.trust.Store(t)
	return nil
}

// RetiredMark returns the mark that tells the holders of a secret that the cluster has dropped it. Nobody can make it without the
// secret, and it tells nothing about the secret.
func RetiredMark(secret []byte) (string, error) {
	k, err := deriveKeys(secret, "")
	return hex.EncodeToString(k.mark), err
}

// serverFor returns the config of the newest secret that a dialler names. One of an older release names none.
func (t *trust) serverFor(hello *tls.ClientHelloInfo) *tls.Config {
	for i, k := range slices.Backward(t.keys) {
		if slices.Contains(hello.SupportedProtos, secretProto+k.name()) {
			return t.servers[i]
		}
	}
	return t.servers[0]
}

// named returns the keys of the secret with that name, or nil.
func (t *trust) named(cluster [clusterBytes]byte) *keys {
	for i := range t.keys {
		if t.keys[i].cluster == cluster {
			return &t.keys[i]
		}
	}
	return nil
}

// signer returns the name of the secret under which the peer's certificate was verified, or an error if it was dropped since.
func (t *trust) signer(state tls.ConnectionState) ([clusterBytes]byte, error) {
	for _, k := range t.keys {
		for _, chain := range state.VerifiedChains {
			if bytes.Equal(k.authority.RawSubjectPublicKeyInfo, chain[len(chain)-1].RawSubjectPublicKeyInfo) {
				return k.cluster, nil
			}
		}
	}
	return [clusterBytes]byte{}, ErrOtherCluster
}

// retiredBy reports whether a handshake failed at a certificate that has the mark of one of our secrets.
func (t *trust) retiredBy(err error) bool {
	unknown, ok := errors.AsType[x509.UnknownAuthorityError](err)
	return ok && unknown.Cert != nil && slices.ContainsFunc(t.keys, func(k keys) bool {
		return slices.Contains(unknown.Cert.Subject.OrganizationalUnit, hex.EncodeToString(k.mark))
	})
}

// LockedOut returns a flag that is set when a dial ends with ErrOldSecret.
func (m *Mux) LockedOut() <-chan struct{} { return m.lockedOut }
