package gossip

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	// secretBytes is the length of a cluster's secret.
	secretBytes = 32
	// sealBytes is what sealing adds to a packet: version, nonce 12, tag 16.
	sealBytes = 1 + 12 + 16
	// packetBytesMax is the longest packet for Net, in bytes. With two more bytes of the mux it is as long as QUIC's
	// first packets (1200), which every path must carry.
	packetBytesMax = 1198

	sealVersion = 1
)

// Types of memberlist's messages (its net.go): the two that contain others, and the compressed one.
const (
	typeCompound = 7
	typeCompress = 9
	typeCRC      = 12
)

var (
	errSealed     = errors.New("the packet is from another cluster or was changed on its way")
	errCompressed = errors.New("the message is compressed, and weir never compresses gossip")
)

// seal encrypts packets with a key that is derived from the cluster's secret. So packets of another cluster cannot be
// opened. Streams are not sealed, because they run inside mutual TLS.
type seal struct{ aead cipher.AEAD }

func newSeal(secret []byte) (seal, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, "weir gossip 1", 32)
	if err != nil {
		return seal{}, fmt.Errorf("derive the gossip key: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return seal{}, fmt.Errorf("gossip cipher: %w", err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return seal{}, fmt.Errorf("gossip cipher: %w", err)
	}
	return seal{aead}, nil
}

// seals are those of the secrets that a node accepts, the oldest first. Packets are sent under the oldest, which all nodes have.
type seals []seal

func (ss seals) open(b []byte) (plain []byte, err error) {
	for _, s := range ss {
		if plain, err = s.open(b); !errors.Is(err, errSealed) {
			break
		}
	}
	return plain, err
}

// SetSecrets replaces the secrets whose packets are accepted, the oldest first.
func (g *Gossip) SetSecrets(secrets [][]byte) (err error) {
	if len(secrets) == 0 {
		return errors.New("gossip: there is no secret")
	}
	ss := make(seals, len(secrets))
	for i, secret := range secrets {
		if ss[i], err = newSeal(secret); err != nil {
			return err
		}
	}
	g.transport.seals.Store(&ss)
	return nil
}

// close returns b encrypted, in new memory.
func (s seal) close(b []byte) []byte {
	out := make([]byte, 1, len(b)+sealBytes)
	out[0] = sealVersion
	return s.aead.Seal(out, nil, b, out[:1])
}

// open returns the decrypted packet in new memory. It refuses compressed messages: a short one may expand to many times its size.
func (s seal) open(b []byte) ([]byte, error) {
	if len(b) < sealBytes || b[0] != sealVersion {
		return nil, errSealed
	}
	plain, err := s.aead.Open(nil, nil, b[1:], b[:1])
	if err != nil {
		return nil, errSealed
	}
	if expands(plain) {
		return nil, errCompressed
	}
	return plain, nil
}

// expands reports whether a message, or one inside it, is compressed. It is also true for messages that are nested deeper than memberlist
// does it: a checksum with a compound message with plain messages.
func expands(b []byte) bool {
	if len(b) >= 5 && b[0] == typeCRC {
		b = b[5:]
	}
	if len(b) == 0 || b[0] != typeCompound {
		return len(b) > 0 && b[0] == typeCompress
	}
	if len(b) < 2 || len(b)-2 < 2*int(b[1]) {
		return false // memberlist drops it
	}
	count := int(b[1])
	lengths, parts := b[2:2+2*count], b[2+2*count:]
	for i := range count {
		n := int(binary.BigEndian.Uint16(lengths[2*i:]))
		if n > len(parts) {
			return false // memberlist drops the rest
		}
		if n > 0 && (parts[0] == typeCompress || parts[0] == typeCompound) {
			return true
		}
		parts = parts[n:]
	}
	return false
}
